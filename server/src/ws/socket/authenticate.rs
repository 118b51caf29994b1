//! Verifies a socket's credentials, at login and whenever its account changes.

use std::sync::Arc;

use kalam_engine::live::Identity;
use kalam_link_core::ErrorCode;
use kalam_link_core::message::Credentials;
use kalam_model::{Timestamp, UserId};
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::response::RequestError;

use super::Socket;
use crate::ws::frames::close;

impl Socket {
    pub(super) fn authenticate(&mut self, credentials: Credentials) {
        match credentials {
            Credentials::Jwt { token }
                if self.sockets.auth.is_oidc_token(&token) || self.sockets.auth.is_clustered() =>
            {
                let auth = Arc::clone(&self.sockets.auth);
                self.tasks
                    .login(async move { auth.connect_with_bearer(&token).await });
            }
            Credentials::Jwt { token } => {
                self.finish_authentication(self.sockets.auth.connect_with_local_token(&token))
            }
            Credentials::Basic { username, password } => {
                let (auth, from) = (Arc::clone(&self.sockets.auth), self.address);
                self.tasks.login(async move {
                    auth.connect_with_password(&username, &password, from).await
                });
            }
        }
    }

    pub(super) fn finish_authentication(
        &mut self,
        connection_auth: Result<ConnectionAuth, RequestError>,
    ) {
        match connection_auth {
            Ok(connection_auth) if !self.stays_here(&connection_auth) => {}
            Ok(connection_auth) => {
                let identity = self.bind_credentials(connection_auth);
                self.conn.authenticated(identity);
            }
            // Clients do not retry rejected credentials. These could not be checked, so tell the client to try again.
            Err(failure)
                if matches!(
                    failure.error.code,
                    ErrorCode::StorageUnavailable
                        | ErrorCode::LeaderNotAvailable
                        | ErrorCode::ClusterUnavailable
                        | ErrorCode::ShuttingDown
                ) =>
            {
                self.close(close::TRY_AGAIN, &failure.error.message);
            }
            Err(failure) => self.conn.auth_failed(&failure.error.message),
        }
    }

    /// Ties the socket to its credentials, so that it closes when they are revoked.
    pub(super) fn bind_credentials(&mut self, connection_auth: ConnectionAuth) -> Identity {
        if self.grantor.is_some() || connection_auth.grantor.is_some() {
            let account = connection_auth
                .grantor
                .as_ref()
                .map(|grantor| grantor.user.clone());
            self.conn.set_sponsor(account);
        }
        self.session = connection_auth.session;
        self.grantor = connection_auth.grantor;
        connection_auth.identity
    }

    pub(super) fn handle_account_change(&mut self) {
        self.conn.close_if_expired(Timestamp::now());
        if self.conn.take_account_change()
            && let Some(user) = self.conn.caller().map(|caller| caller.user.clone())
        {
            self.recheck(&user);
        }
        if !self.conn.is_authenticated() {
            self.drain(usize::MAX);
        }
    }

    pub(super) fn recheck(&mut self, user: &UserId) {
        let (session, grantor) = (self.session.as_deref(), self.grantor.as_deref());
        let account = self
            .sockets
            .auth
            .connection_identity(user, session, grantor);
        self.conn.rechecked(account);
    }
}
