//! Batches the chunks of a streamed string into few writes, which send only the new text.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use kalam_link_core::message::RowObject;
use kalam_link_core::retry::{TEMPORARY_CODES, TEMPORARY_STATUSES, outage_pause_ms};
use kalam_link_core::{ErrorCode, ServerError, quote};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{Client, Transport, request};
use crate::error::Error;
use crate::http::millis;
use crate::stream_batches::BatchKey;

/// How long a stream retries temporary failures.
const RETRY_MAX: Duration = Duration::from_mins(1);

/// The size of the longest append that joins a batch.
const BATCHED_BYTES_MAX: usize = 2_048;

/// The default pause. Twenty updates per second look smooth.
const PAUSE: Duration = Duration::from_millis(50);

/// A text column of the rows that [`Client::stream_into`] has selected.
#[derive(Clone, Debug)]
#[must_use = "nothing is written before `write`"]
pub struct StreamInto {
    client: Client,
    table: String,
    key: RowObject,
    column: String,
    user: Option<String>,
    pause: Duration,
}

/// The chunks, and their text so far.
struct Source<S> {
    chunks: Pin<Box<S>>,
    text: String,
    is_done: bool,
}

/// The statement that appends to a text of a known length. Running it twice appends only once.
struct Append {
    key: BatchKey,
    /// The suffix, the length, and then the key and the user.
    params: Vec<Json>,
    is_batched: bool,
}

impl Client {
    /// Prepares to stream text, such as the tokens of a language model, into `column` of the rows whose columns equal the
    /// values in `key`. The names are case-sensitive and have no quotes.
    pub fn stream_into(
        &self,
        (namespace, table): (&str, &str),
        key: RowObject,
        column: &str,
    ) -> StreamInto {
        StreamInto {
            client: self.clone(),
            table: quote::qualified(namespace, table),
            key,
            column: quote::identifier(column),
            user: None,
            pause: PAUSE,
        }
    }
}

impl StreamInto {
    /// Impersonates a user, which requires the role `service` or higher.
    pub fn on_behalf_of(self, user: impl Into<String>) -> Self {
        let user = Some(user.into());
        Self { user, ..self }
    }

    /// Sets the pause between writes. The default is 50 ms. A client's streams with the same pause share their requests.
    pub fn pause(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Writes the chunks and returns the complete text. The first write replaces the value, and later writes append.
    ///
    /// Fails with `NOT_FOUND` if no row matches the key. Temporary failures are retried for a minute, unless no HTTP request
    /// of the client has ever had a response.
    pub async fn write(self, chunks: impl Stream<Item = String>) -> Result<String, Error> {
        if self.key.is_empty() {
            return Err(failure(
                ErrorCode::InvalidInput,
                "the key has no columns".to_owned(),
            ));
        }
        let (chunks, column) = (Box::pin(chunks), &self.column);
        let mut source = Source {
            chunks,
            text: String::new(),
            is_done: false,
        };
        let clauses = format!("{column} = {column} || $1 WHERE length({column}) = $2 AND");
        let (sql, params) = self.update(&clauses, vec![Json::Null; 2]);
        let mut append = Append {
            key: (sql.into(), None),
            params,
            is_batched: true,
        };
        // The part of the text that the rows have, and their number, which is 0 before the first write.
        let (mut bytes, mut characters, mut rows) = (0_usize, 0_usize, 0_u64);
        let mut failing_since = None;
        loop {
            while source.text.len() == bytes && !source.is_done {
                source.read().await;
            }
            if rows > 0 && source.text.len() == bytes {
                return Ok(source.text);
            }
            let tick = self.client.stream_batches().next_tick(self.pause);
            let mut appended_to = None;
            if rows > 0 {
                source.read_until(tick).await;
                let (suffix, end) = (source.text[bytes..].to_owned(), source.text.len());
                let appended = source
                    .during(append.run(&self.client, suffix, characters))
                    .await;
                match appended {
                    Ok(count) => appended_to = (count == rows).then_some(end),
                    Err(error) => {
                        source.during(back_off(error, &mut failing_since)).await?;
                        continue;
                    }
                }
            }
            let end = appended_to.unwrap_or(source.text.len());
            // An append changes other rows if it was resent, or if another client has changed the column.
            if appended_to.is_none() {
                let setting = Box::pin(self.set(source.text.clone()));
                rows = source.during(setting).await?;
            }
            characters += source.text[bytes..end].chars().count();
            (bytes, failing_since) = (end, None);
        }
    }

    /// Sets the whole text. The request id keeps a delayed attempt from undoing later appends.
    async fn set(&self, text: String) -> Result<u64, Error> {
        let clauses = format!("{} = $1 WHERE", self.column);
        let (sql, params) = self.update(&clauses, vec![Json::String(text)]);
        let (mut request, mut failing_since) = (request(sql, &params), None);
        request.request_id = Some(self.client.new_request_id());
        let response = loop {
            match self.client.request(request.clone(), Transport::Http).await {
                Ok(response) => break response,
                Err(error @ Error::Unreachable { .. }) if !self.client.has_reached_server() => {
                    return Err(error);
                }
                Err(error) => back_off(error, &mut failing_since).await?,
            }
        };
        match response.results.last().map_or(0, |result| result.row_count) {
            0 => Err(failure(
                ErrorCode::NotFound,
                format!("{} has no such row", self.table),
            )),
            rows => Ok(rows),
        }
    }

    /// Builds `UPDATE table SET clauses key`.
    fn update(&self, clauses: &str, mut params: Vec<Json>) -> (String, Vec<Json>) {
        let conditions = Vec::from_iter(self.key.iter().map(|(name, value)| {
            let name = quote::identifier(name);
            if value.is_null() {
                return format!("{name} IS NULL");
            }
            params.push(value.clone());
            format!("{name} = ${}", params.len())
        }));
        let mut sql = format!(
            "UPDATE {} SET {clauses} {}",
            self.table,
            conditions.join(" AND ")
        );
        if let Some(user) = &self.user {
            params.push(json!(user));
            sql = format!("EXECUTE AS USER ${} ({sql})", params.len());
        }
        (sql, params)
    }
}

impl<S: Stream<Item = String>> Source<S> {
    async fn read(&mut self) {
        match self.chunks.next().await {
            Some(chunk) => self.text.push_str(&chunk),
            None => self.is_done = true,
        }
    }

    /// Reads until `tick`, or until the last chunk.
    async fn read_until(&mut self, tick: Instant) {
        let mut pausing = pin!(sleep_until(tick));
        while !self.is_done {
            tokio::select! {
                () = &mut pausing => break,
                () = self.read() => {}
            }
        }
    }

    /// Reads while `work` runs.
    async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        while !self.is_done {
            tokio::select! {
                output = &mut work => return output,
                () = self.read() => {}
            }
        }
        work.await
    }
}

impl Append {
    /// Returns the number of changed rows.
    async fn run(&mut self, client: &Client, suffix: String, length: usize) -> Result<u64, Error> {
        let is_short = suffix.len() <= BATCHED_BYTES_MAX;
        self.params[0] = Json::String(suffix);
        self.params[1] = json!(length);
        if self.is_batched && is_short {
            let ran = client
                .stream_batches()
                .run(&mut self.key, &self.params)
                .await;
            match ran {
                Ok(Some(count)) => return Ok(count),
                Ok(None) => {}
                Err(error) if is_temporary(&error) => return Err(error),
                // The server cannot batch the statement.
                Err(_) => self.is_batched = false,
            }
        }
        let request = request(&*self.key.0, &self.params);
        let response = Box::pin(client.request(request, Transport::Http)).await?;
        Ok(response.results.last().map_or(0, |result| result.row_count))
    }
}

/// Waits before a retry, or returns the error if it is final.
async fn back_off(error: Error, failing_since: &mut Option<Instant>) -> Result<(), Error> {
    let failing = failing_since.get_or_insert_with(Instant::now).elapsed();
    if !is_temporary(&error) || failing > RETRY_MAX {
        return Err(error);
    }
    sleep(Duration::from_millis(outage_pause_ms(millis(failing)))).await;
    Ok(())
}

fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Server { error, .. } => TEMPORARY_CODES.contains(&error.code),
        Error::UnexpectedAnswer { status, .. } => TEMPORARY_STATUSES
            .iter()
            .any(|range| range.contains(status)),
        Error::Unreachable { .. } => true,
        _ => false,
    }
}

fn failure(code: ErrorCode, message: String) -> Error {
    Error::Server {
        error: ServerError::new(code, message),
        completed: Vec::new(),
    }
}
