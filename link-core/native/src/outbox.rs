//! The application's handle to the outbox of an offline client. It encodes writes, and the driver stores and sends them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_link_core::http::{QueryResult, SqlRequest};
use kalam_link_core::message::RowObject;
use kalam_link_core::quote::{identifier, qualified};
use serde_json::{Value as Json, json};
use tokio::sync::{oneshot, watch};

use crate::client::Shared;
use crate::driver::{Command, NewWrite, OutboxCommand};
use crate::error::Error;

/// The writes that are stored on the device. Each commits exactly once and in order, or is listed as rejected.
///
/// A write returns when it is stored. A table is named as `namespace.table`, case-sensitively and without quotes.
#[derive(Clone, Debug)]
pub struct Outbox {
    pub(crate) shared: Arc<Shared>,
    pub(crate) view: OutboxView,
}

/// The parts of the outbox that all handles of a client share.
#[derive(Clone, Debug)]
pub(crate) struct OutboxView {
    /// The primary key columns of each table.
    pub keys: Arc<BTreeMap<String, Vec<String>>>,
    pub state: watch::Receiver<OutboxState>,
}

/// The contents of an [`Outbox`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct OutboxState {
    /// Whether the stored writes have been read.
    pub is_open: bool,
    /// The writes that have no outcome yet, oldest first.
    pub pending: Vec<StoredWrite>,
    /// The rejected writes, until they are dismissed. With `COMMIT_UNKNOWN`, a write may have committed.
    pub rejected: Vec<(StoredWrite, Error)>,
    /// The reason why the pending writes are delayed, or why the outbox has closed.
    pub delay: Option<Error>,
    /// The latest error that belongs to no call, such as `WRITES_LOST`.
    pub last_error: Option<Error>,
}

/// A write in the outbox.
#[derive(Clone, Debug, serde::Deserialize)]
#[non_exhaustive]
pub struct StoredWrite {
    pub id: String,
    pub request: SqlRequest,
}

/// A write that has just been stored.
#[derive(Debug)]
pub struct OutboxWrite {
    pub id: String,
    outcome: oneshot::Receiver<Result<Vec<QueryResult>, Error>>,
}

impl OutboxWrite {
    /// Waits until the write has committed or is rejected. There are no results if another client has sent it.
    pub async fn committed(self) -> Result<Vec<QueryResult>, Error> {
        self.outcome.await.map_err(|_| Error::Closed)?
    }
}

impl Outbox {
    /// Stores an INSERT of a JSON object, which needs the whole primary key.
    pub async fn insert(&self, table: &str, row: Json) -> Result<OutboxWrite, Error> {
        let (name, key) = self.target(table, &row)?;
        let values = columns_of(&row)?;
        let names = Vec::from_iter(values.keys().map(|name| identifier(name))).join(", ");
        let numbers =
            Vec::from_iter((1..=values.len()).map(|number| format!("${number}"))).join(", ");
        let sql = format!("INSERT INTO {name} ({names}) VALUES ({numbers})");
        let patch = json!({"table": table, "op": "insert", "key": key, "values": values});
        self.add(json!({"request": {"sql": sql, "params": Vec::from_iter(values.values())}, "patches": [patch]})).await
    }

    /// Stores an UPDATE of one row. It is rejected with `NOT_FOUND` if it changes no row.
    pub async fn update(&self, table: &str, key: Json, set: Json) -> Result<OutboxWrite, Error> {
        let ((name, key), values, mut params) =
            (self.target(table, &key)?, columns_of(&set)?, Vec::new());
        let assignments = equations(&values, &mut params).join(", ");
        let sql = format!(
            "UPDATE {name} SET {assignments} WHERE {}",
            equations(&key, &mut params).join(" AND ")
        );
        let patch = json!({"table": table, "op": "update", "key": key, "values": values});
        self.add(json!({"request": {"sql": sql, "params": params}, "patches": [patch], "needs_row": true})).await
    }

    /// Stores a DELETE of one row.
    pub async fn delete(&self, table: &str, key: Json) -> Result<OutboxWrite, Error> {
        let ((name, key), mut params) = (self.target(table, &key)?, Vec::new());
        let sql = format!(
            "DELETE FROM {name} WHERE {}",
            equations(&key, &mut params).join(" AND ")
        );
        let patch = json!({"table": table, "op": "delete", "key": key});
        self.add(json!({"request": {"sql": sql, "params": params}, "patches": [patch]}))
            .await
    }

    /// Stores one statement, or one BEGIN … COMMIT. Optimistic queries show its changes only when the server has them.
    pub async fn execute(&self, sql: &str, params: &[Json]) -> Result<OutboxWrite, Error> {
        self.add(json!({"request": {"sql": sql, "params": params}}))
            .await
    }

    /// Stores a call of a function or procedure. [`SqlRequest::call`] describes the parameters.
    pub async fn call(&self, routine: &str, arguments: Json) -> Result<OutboxWrite, Error> {
        let SqlRequest { sql, params, .. } = SqlRequest::call(routine, arguments);
        self.execute(&sql, &params.unwrap_or_default()).await
    }

    /// Returns a receiver that watches the pending and rejected writes.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<OutboxState> {
        self.view.state.clone()
    }

    /// Removes a rejected write.
    pub async fn dismiss(&self, id: &str) -> Result<(), Error> {
        self.send(OutboxCommand::Dismiss(id.to_owned())).await
    }

    /// Cancels a pending write. It is rejected with `CANCELLED` once the server confirms that it has not committed.
    pub async fn cancel(&self, id: &str) -> Result<(), Error> {
        self.send(OutboxCommand::Cancel(id.to_owned())).await
    }

    /// Moves a rejected write to the end of the outbox, with a new id.
    pub async fn retry(&self, id: &str) -> Result<OutboxWrite, Error> {
        self.store(NewWrite::CopyOf(id.to_owned())).await
    }

    /// Waits until no write is pending.
    pub async fn flush(&self) -> Result<(), Error> {
        let mut state = self.state();
        let is_empty = state.wait_for(|state| state.is_open && state.pending.is_empty());
        is_empty.await.map(drop).map_err(|_| Error::Closed)
    }

    /// Deletes everything in the storage, and closes the client. Pending writes make it fail, unless they may be discarded.
    pub async fn erase(&self, discards_pending: bool) -> Result<(), Error> {
        let (reply, receiver) = oneshot::channel();
        self.send(OutboxCommand::Erase {
            discards_pending,
            reply,
        })
        .await?;
        receiver.await.map_err(|_| Error::Closed)?
    }

    async fn add(&self, write: Json) -> Result<OutboxWrite, Error> {
        self.store(NewWrite::Json(write.to_string())).await
    }

    async fn store(&self, write: NewWrite) -> Result<OutboxWrite, Error> {
        let id = self.shared.http.new_request_id();
        let ((stored, is_stored), (settled, outcome)) = (oneshot::channel(), oneshot::channel());
        self.send(OutboxCommand::Write {
            id: id.clone(),
            write,
            stored,
            settled,
        })
        .await?;
        is_stored.await.map_err(|_| Error::Closed)??;
        Ok(OutboxWrite { id, outcome })
    }

    async fn send(&self, command: OutboxCommand) -> Result<(), Error> {
        self.shared.send(Command::Outbox(command)).await
    }

    /// Returns the quoted name of a table, and the primary key of a row.
    fn target(&self, table: &str, row: &Json) -> Result<(String, RowObject), Error> {
        let columns = self
            .view
            .keys
            .get(table)
            .filter(|columns| !columns.is_empty());
        let Some(((namespace, name), columns)) = table.split_once('.').zip(columns) else {
            return Err(invalid(format!(
                "the client's keys have no `namespace.table` named `{table}`"
            )));
        };
        let value_of = |column: &String| match &row[column] {
            Json::Null => Err(invalid(format!(
                "the primary key column `{column}` of `{table}` is missing"
            ))),
            value => Ok((column.clone(), value.clone())),
        };
        Ok((
            qualified(namespace, name),
            columns.iter().map(value_of).collect::<Result<_, _>>()?,
        ))
    }
}

/// Returns the fields of a row, without those that a live query has added.
fn columns_of(row: &Json) -> Result<RowObject, Error> {
    let mut columns = row.as_object().cloned().unwrap_or_default();
    columns.retain(|name, _| name != "_seq" && name != "\0");
    match columns.is_empty() {
        true => Err(invalid(
            "the values must be a JSON object with at least one column".to_owned(),
        )),
        false => Ok(columns),
    }
}

/// Returns `column = $n` for each column, and appends its value to `params`.
fn equations(columns: &RowObject, params: &mut Vec<Json>) -> Vec<String> {
    let equation = |(name, value): (&String, &Json)| {
        params.push(value.clone());
        format!("{} = ${}", identifier(name), params.len())
    };
    columns.iter().map(equation).collect()
}

pub(crate) fn invalid(message: String) -> Error {
    Error::Offline {
        code: "INVALID_INPUT".to_owned(),
        message,
    }
}
