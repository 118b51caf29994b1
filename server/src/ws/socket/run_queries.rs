//! Starts a socket's queries as background tasks, and sends their results. Queries run concurrently, except that those
//! of one transaction run in order.

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::Presence;
use kalam_engine::cluster::UserRows;
use kalam_executor::{RequestReservation, RoundedParams};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::message::{Query, TransactionState};
use kalam_model::ServerError;
use kalam_serving::auth::SocketCredentials;
use tokio::runtime::Handle;

use super::{CONGESTED_BYTES, Socket};
use crate::ws::background_tasks::FinishedTurn;
use crate::ws::query_result::{QueryJob, QueryResultFrame, reject_query};
use crate::ws::transactions::{Request, Turn};

impl Socket {
    pub(super) fn query(&mut self, mut query: Query) {
        let rounded = self.rounded.take();
        let memory = std::mem::take(&mut self.query_memory);
        if let Some(transaction) = query.transaction.take() {
            self.submit(
                transaction,
                Request::Run {
                    query,
                    rounded,
                    memory,
                },
            );
        } else if let Some(job) = self.job(query, rounded, memory) {
            self.tasks.query(job.run());
        }
    }

    /// Catches up with the cluster, and then sends the marker of a `sync`.
    pub(super) fn sync(&mut self, id: u64) {
        let Some(rows) = self.conn.caller().map(|caller| UserRows::of(&caller.user)) else {
            return;
        };
        let (engine, queue) = (
            Arc::clone(&self.sockets.engine),
            Arc::clone(self.conn.queue()),
        );
        self.tasks.marker(async move {
            let caught_up = engine.catch_up_with(rows, Duration::ZERO).await;
            caught_up.map_err(|error| error.to_string())?;
            engine.live().send_marker(&queue, id).await;
            Ok(())
        });
    }

    /// Responds to a query that exceeded the message rate or cannot be decoded.
    pub(super) fn reject(&mut self, id: String, transaction: Option<String>, error: ServerError) {
        self.query_memory = RequestReservation::default();
        match transaction {
            Some(transaction) => self.submit(transaction, Request::Reject { id, error }),
            None => self.send_rejection(id, error, None),
        }
    }

    pub(super) fn send_result(&mut self, QueryResultFrame { frame, unsent }: QueryResultFrame) {
        self.conn.send(frame);
        // The socket was not congested, so this drain moves the result into the send queue as its last frame.
        self.drain(CONGESTED_BYTES);
        self.send_queue.attach_guards(unsent);
    }

    /// Sends the result of a transaction's query, and starts its next query.
    pub(super) fn finish_turn(&mut self, finished: FinishedTurn) {
        self.send_result(finished.result);
        let next = self
            .transactions
            .finish(finished.transaction, finished.session);
        if let Some(turn) = next {
            self.start_turn(turn);
        }
    }

    fn submit(&mut self, transaction: String, request: Request) {
        if let Some(error) = self.transactions.rejection(&transaction) {
            let state = Some(TransactionState::Closed);
            self.send_rejection(request.into_query_id(), error, state);
        } else if let Some(turn) = self.transactions.submit(transaction, request) {
            self.start_turn(turn);
        }
    }

    fn start_turn(&mut self, turn: Turn) {
        let Turn {
            transaction,
            session,
            request,
        } = turn;
        match request {
            Request::Run {
                query,
                rounded,
                memory,
            } => {
                let Some(job) = self.job(query, rounded, memory) else {
                    return;
                };
                self.tasks.turn(async move {
                    let (result, session) = job.run_in(session).await;
                    FinishedTurn {
                        transaction,
                        session,
                        result,
                    }
                });
            }
            Request::Reject { id, error } => {
                let result = self.rejection(id, error, Some(TransactionState::Closed));
                self.tasks.turn(std::future::ready(FinishedTurn {
                    transaction,
                    session: None,
                    result,
                }));
            }
        }
    }

    /// Binds a query to the socket's current caller. Returns `None` if the socket is closing.
    fn job(
        &mut self,
        query: Query,
        rounded: Option<Box<RoundedParams>>,
        memory: RequestReservation,
    ) -> Option<QueryJob> {
        let identity = self.conn.identity()?;
        let auth = &self.sockets.auth;
        let credentials = auth.is_clustered().then(|| {
            Box::new(SocketCredentials {
                auth: Arc::clone(auth),
                user_version: identity.user_version,
                session: self.session.clone(),
                grantor: self.grantor.clone(),
            })
        });
        let presence = self.presence.get_or_insert_with(|| {
            Presence::new(
                Arc::clone(&self.sockets.engine),
                Handle::current(),
                self.conn.queue(),
            )
        });
        Some(QueryJob {
            statements: self.sockets.statements.clone(),
            caller: identity.caller.clone(),
            credentials,
            id: query.id,
            request: SqlRequest {
                sql: query.sql,
                params: query.params,
                namespace_id: query.namespace_id,
                request_id: query.request_id,
            },
            rounded,
            _memory: memory,
            presence: Arc::clone(presence),
            client_ip: self.address,
            bytes: self.conn.bytes_encoding(),
        })
    }

    fn send_rejection(&mut self, id: String, error: ServerError, state: Option<TransactionState>) {
        let frame = self.rejection(id, error, state).frame;
        self.send(frame);
    }

    fn rejection(
        &self,
        id: String,
        error: ServerError,
        state: Option<TransactionState>,
    ) -> QueryResultFrame {
        reject_query(&self.sockets.statements, id, error, state)
    }
}
