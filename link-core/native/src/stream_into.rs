//! Batches the chunks of a streamed string into few writes, which send only the new text.

use std::pin::pin;
use std::time::Duration;

use futures::future::{Fuse, FusedFuture as _};
use futures::{FutureExt as _, Stream, StreamExt as _};
use kalam_link_core::message::RowObject;
use kalam_link_core::{ErrorCode, ServerError, quote};
use serde_json::{Value as Json, json};

use crate::client::{Client, Transport, request};
use crate::error::Error;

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

/// The part of the text that the rows have.
#[derive(Clone, Copy, Default)]
struct Written {
    bytes: usize,
    characters: usize,
    /// The number of rows, which is 0 before the first write.
    rows: u64,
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

    /// Sets the pause between writes. The default is 50 ms.
    pub fn pause(self, pause: Duration) -> Self {
        Self { pause, ..self }
    }

    /// Writes the chunks and returns the complete text. The first write replaces the value, and later writes append.
    ///
    /// Fails with `NOT_FOUND` if no row matches the key.
    pub async fn write(self, chunks: impl Stream<Item = String>) -> Result<String, Error> {
        if self.key.is_empty() {
            return Err(failure(
                ErrorCode::InvalidInput,
                "the key has no columns".to_owned(),
            ));
        }
        let mut chunks = pin!(chunks);
        let (mut text, mut written) = (String::new(), Written::default());
        let mut writing = pin!(Fuse::terminated());
        let mut pausing = pin!(Fuse::terminated());
        loop {
            if writing.is_terminated() && pausing.is_terminated() && text.len() > written.bytes {
                writing.set(self.store(text.clone(), written).fuse());
            }
            tokio::select! {
                chunk = chunks.next() => match chunk {
                    Some(chunk) => text.push_str(&chunk),
                    None => break,
                },
                stored = &mut writing, if !writing.is_terminated() => {
                    written = stored?;
                    pausing.set(tokio::time::sleep(self.pause).fuse());
                }
                () = &mut pausing, if !pausing.is_terminated() => {}
            }
        }
        if !writing.is_terminated() {
            written = writing.await?;
        }
        if written.rows == 0 || text.len() > written.bytes {
            self.store(text.clone(), written).await?;
        }
        Ok(text)
    }

    /// Appends the new text. If that does not change the same rows, because the request was resent or another client has
    /// changed the column, it sets the whole text.
    async fn store(&self, text: String, before: Written) -> Result<Written, Error> {
        let (column, suffix) = (&self.column, &text[before.bytes..]);
        let after = |rows| Written {
            bytes: text.len(),
            characters: before.characters + suffix.chars().count(),
            rows,
        };
        if before.rows > 0 {
            let append = format!("{column} = {column} || $1 WHERE length({column}) = $2 AND");
            let params = vec![json!(suffix), json!(before.characters)];
            if self.update(&append, params).await? == before.rows {
                return Ok(after(before.rows));
            }
        }
        match self
            .update(&format!("{column} = $1 WHERE"), vec![json!(text)])
            .await?
        {
            0 => Err(failure(
                ErrorCode::NotFound,
                format!("{} has no such row", self.table),
            )),
            rows => Ok(after(rows)),
        }
    }

    /// Runs `UPDATE table SET clauses key`, and returns the number of rows.
    async fn update(&self, clauses: &str, mut params: Vec<Json>) -> Result<u64, Error> {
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
        let response = self
            .client
            .request(request(sql, &params), Transport::Http)
            .await?;
        Ok(response.results.last().map_or(0, |result| result.row_count))
    }
}

fn failure(code: ErrorCode, message: String) -> Error {
    Error::Server {
        error: ServerError::new(code, message),
        completed: Vec::new(),
    }
}
