//! Starts a socket's queries as background tasks.

use std::sync::Arc;

use kalam_engine::Presence;
use kalam_link_core::message::Query;
use tokio::runtime::Handle;

use super::Socket;
use crate::auth::SocketCredentials;
use crate::ws::query_result::{SocketCaller, run_query};

impl Socket {
    pub(super) fn query(&mut self, query: Query) {
        let Some(identity) = self.conn.identity() else {
            return;
        };
        let auth = &self.sockets.auth;
        let caller = SocketCaller {
            caller: identity.caller.clone(),
            credentials: auth.is_clustered().then(|| {
                Box::new(SocketCredentials {
                    auth: Arc::clone(auth),
                    user_version: identity.user_version,
                    session: self.session.clone(),
                    grantor: self.grantor.clone(),
                })
            }),
        };
        let statements = self.sockets.statements.clone();
        let serialization = self.conn.serialization();
        let presence = self.presence.get_or_insert_with(|| {
            Presence::new(
                Arc::clone(&self.sockets.engine),
                Handle::current(),
                self.conn.queue(),
            )
        });
        self.tasks.query(run_query(
            statements,
            caller,
            query,
            self.rounded.take(),
            Arc::clone(presence),
            self.address,
            (serialization, self.conn.bytes_encoding()),
        ));
    }
}
