//! Performs the I/O of offline mode, and passes its events to the outbox's handles and to live queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kalam_link_core::http::QueryResult;
use kalam_link_core::ids::SubscriptionId;
use kalam_link_core::offline::{
    Now, Offline, OfflineOutput, StorageResponse, WriteEvent, WriteState,
};
use kalam_link_core::session::Session;
use kalam_link_core::time::Millis;
use kalam_link_core::{ErrorCode, ServerError};
use serde_json::{Value as Json, json};
use tokio::sync::{oneshot, watch};

use super::Reader;
use crate::auth::{Tokens, unix_ms};
use crate::error::Error;
use crate::http::Http;
use crate::outbox::OutboxState;
use crate::storage::AnyStorage;

type Reply<T> = oneshot::Sender<Result<T, Error>>;

/// A request from an [`Outbox`](crate::Outbox).
#[derive(Debug)]
pub(crate) enum OutboxCommand {
    Write {
        id: String,
        write: NewWrite,
        stored: Reply<()>,
        settled: Reply<Vec<QueryResult>>,
    },
    Dismiss(String),
    Cancel(String),
    Erase {
        discards_pending: bool,
        reply: Reply<()>,
    },
}

/// The content of a new write.
#[derive(Debug)]
pub(crate) enum NewWrite {
    Json(String),
    /// That of the rejected write with this id.
    CopyOf(String),
}

/// The response to a storage request or to a batch.
pub(super) enum Completion {
    Stored(StorageResponse),
    Responded(u16, String),
}

/// Offline mode and its requests in flight.
pub(crate) struct OfflineDriver {
    pub(super) core: Offline,
    storage: AnyStorage,
    http: Arc<Http>,
    tokens: Arc<Tokens>,
    state: watch::Sender<OutboxState>,
    storage_request: Option<BoxFuture<'static, StorageResponse>>,
    batch: Option<BoxFuture<'static, (u16, String)>>,
    /// The callers that wait for a write to be stored, for its outcome, and for an erasure.
    unstored: BTreeMap<String, Reply<()>>,
    unsettled: BTreeMap<String, Reply<Vec<QueryResult>>>,
    erasures: Vec<Reply<()>>,
    pub(super) is_closed: bool,
}

pub(super) fn now(monotonic: Millis) -> Now {
    Now {
        monotonic,
        unix_ms: unix_ms(),
    }
}

impl OfflineDriver {
    pub fn new(
        core: Offline,
        storage: AnyStorage,
        http: Arc<Http>,
        tokens: Arc<Tokens>,
        state: watch::Sender<OutboxState>,
    ) -> Self {
        Self {
            core,
            storage,
            http,
            tokens,
            state,
            storage_request: None,
            batch: None,
            unstored: BTreeMap::new(),
            unsettled: BTreeMap::new(),
            erasures: Vec::new(),
            is_closed: false,
        }
    }

    pub(super) fn command(&mut self, command: OutboxCommand, time: Millis) {
        match command {
            OutboxCommand::Write {
                id,
                write,
                stored,
                settled,
            } => {
                match write {
                    NewWrite::Json(write) => self.core.write(&id, &write, now(time)),
                    NewWrite::CopyOf(rejected) => self.core.resubmit(&rejected, &id, now(time)),
                }
                self.unstored.insert(id.clone(), stored);
                self.unsettled.insert(id, settled);
            }
            OutboxCommand::Dismiss(id) => self.core.dismiss(&id),
            OutboxCommand::Cancel(id) => self.core.cancel(&id),
            OutboxCommand::Erase {
                discards_pending,
                reply,
            } => {
                self.core.erase(discards_pending);
                self.erasures.push(reply);
            }
        }
    }

    /// Waits for a request in flight. It never returns if there is none.
    pub(super) async fn completion(&mut self) -> Completion {
        tokio::select! {
            response = take_output(&mut self.storage_request) => Completion::Stored(response),
            (status, body) = take_output(&mut self.batch) => Completion::Responded(status, body),
        }
    }

    pub(super) fn complete(&mut self, completion: Completion, time: Millis) {
        match completion {
            Completion::Stored(response) => self.core.stored(response, now(time)),
            Completion::Responded(status, body) => self.core.responded(status, &body, now(time)),
        }
    }

    /// Performs the next output. Returns false if there is none.
    pub(super) fn perform(
        &mut self,
        session: &mut Session,
        readers: &BTreeMap<SubscriptionId, Reader>,
        time: Millis,
    ) -> bool {
        let Some(output) = self.core.poll(session, now(time)) else {
            return false;
        };
        match output {
            OfflineOutput::Storage(request) => {
                self.storage_request = Some(self.storage.run(request))
            }
            OfflineOutput::Send(body) => {
                self.batch =
                    Some(send(Arc::clone(&self.http), Arc::clone(&self.tokens), body).boxed())
            }
            OfflineOutput::Opened => self.state.send_modify(|state| state.is_open = true),
            OfflineOutput::Write(event) => self.write_event(event),
            OfflineOutput::Delay(error) => self
                .state
                .send_modify(|state| state.delay = error.as_deref().map(error_of)),
            OfflineOutput::Error(error) => self
                .state
                .send_modify(|state| state.last_error = Some(error_of(&error))),
            OfflineOutput::Rows(id) => {
                if let (Some(Reader::Rows(cache)), Some(rows)) =
                    (readers.get(&id), session.rows(&id))
                {
                    cache.update_patched(rows, |map| self.core.edits(&id, session, Some(map)));
                }
            }
            OfflineOutput::EraseFailed(error) => self.end_erasures(&Err(error_of(&error))),
            OfflineOutput::Closed(error) => {
                let error = error.as_deref().map(error_of);
                self.end_erasures(&error.clone().map_or(Ok(()), Err));
                self.state.send_modify(|state| state.delay = error);
                self.is_closed = true;
            }
            // Clients that share a storage get no announcement. They find each other's writes at their next commit.
            _ => {}
        }
        true
    }

    fn end_erasures(&mut self, result: &Result<(), Error>) {
        for reply in self.erasures.drain(..) {
            respond(Some(reply), result.clone());
        }
    }

    fn write_event(&mut self, WriteEvent { id, state, detail }: WriteEvent) {
        let write = || serde_json::from_str(&detail).ok();
        let outcome = match state {
            WriteState::Pending => {
                self.state
                    .send_modify(|outbox| outbox.pending.extend(write()));
                return respond(self.unstored.remove(&id), Ok(()));
            }
            WriteState::Failed => {
                self.unsettled.remove(&id);
                return respond(self.unstored.remove(&id), Err(error_of(&detail)));
            }
            WriteState::Committed => serde_json::from_str(&detail).map_err(|_| Error::NoReason),
            WriteState::Rejected => Err(error_of(
                &detail.parse::<Json>().unwrap_or_default()["error"].to_string(),
            )),
            WriteState::Dismissed => Err(error_of(&detail)),
        };
        self.state.send_modify(|outbox| {
            outbox.pending.retain(|write| write.id != id);
            outbox.rejected.retain(|(write, _)| write.id != id);
            if let (WriteState::Rejected, Err(error)) = (state, &outcome) {
                outbox.rejected.extend(write().zip(Some(error.clone())));
            }
        });
        respond(self.unsettled.remove(&id), outcome);
    }
}

fn respond<T>(reply: Option<Reply<T>>, result: Result<T, Error>) {
    // The caller may have stopped waiting.
    let _ = reply.map(|reply| reply.send(result));
}

/// Waits for a future and removes it. It never returns if there is none.
async fn take_output<T>(slot: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(future) = slot else {
        return std::future::pending().await;
    };
    let output = future.await;
    *slot = None;
    output
}

async fn send(http: Arc<Http>, tokens: Arc<Tokens>, body: String) -> (u16, String) {
    match http.writes(&body, &tokens).await {
        Ok(reply) => (
            reply.status,
            String::from_utf8_lossy(&reply.body).into_owned(),
        ),
        Err(error) => {
            let error = json!({"code": error.code().unwrap_or("UNREACHABLE"), "message": error.to_string()});
            (0, json!({"error": error}).to_string())
        }
    }
}

/// Converts an error of the core, which comes from the server or has a code of the client.
fn error_of(text: &str) -> Error {
    match serde_json::from_str::<ServerError>(text) {
        Ok(error) if error.code != ErrorCode::Unknown => Error::Server {
            error,
            completed: Vec::new(),
        },
        _ => {
            let error = text.parse::<Json>().unwrap_or_default();
            let field = |name| error[name].as_str().unwrap_or_default().to_owned();
            Error::Offline {
                code: field("code"),
                message: field("message"),
            }
        }
    }
}
