//! The routes with which users create and manage their own accounts.

use std::sync::Arc;

use kalam_link_core::http::failover::Repeat;
use kalam_link_core::http::{HttpRequest, LoginResponse, Method, logout_reply};
use serde_json::{Value as Json, json};

use crate::auth::{Token, Tokens};
use crate::error::Error;
use crate::http::{Http, request, send_with_token, url};
use crate::transport::Reply;

/// A handle for self-service accounts, from [`Client::accounts`](crate::Client::accounts).
///
/// A client never changes its credentials. Pass a returned session to [`Auth::session`](crate::Auth::session) for a new
/// client. A rejected request fails with [`Error::SignIn`].
#[derive(Clone, Debug)]
pub struct Accounts {
    pub(crate) http: Arc<Http>,
    pub(crate) tokens: Arc<Tokens>,
}

impl Accounts {
    /// Mails a link that creates an account, or that resets the password if the address has an account.
    pub async fn sign_up(&self, email: &str) -> Result<(), Error> {
        accepted(&self.post("signup", &json!({"email": email}), None).await?)
    }

    /// Mails a link that resets the password, if the address has an account.
    pub async fn recover(&self, email: &str) -> Result<(), Error> {
        accepted(&self.post("recover", &json!({"email": email}), None).await?)
    }

    /// Performs the action of a link. `token` is its `kalam_token`. Only a change of address takes no new password.
    pub async fn confirm(
        &self,
        token: &str,
        password: Option<&str>,
    ) -> Result<LoginResponse, Error> {
        let body = json!({"token": token, "password": password});
        self.post_as_user("confirm", &body).await?.session()
    }

    /// Signs in with a verified address.
    pub async fn sign_in(&self, email: &str, password: &str) -> Result<LoginResponse, Error> {
        let body = json!({"email": email, "password": password});
        self.post("login", &body, None).await?.session()
    }

    /// Creates a guest account.
    pub async fn sign_in_as_guest(&self) -> Result<LoginResponse, Error> {
        self.post("guest", &json!({}), None).await?.session()
    }

    /// Renews a session that the application stores itself. The old refresh token must not be used again.
    pub async fn refresh(&self, refresh_token: &str) -> Result<LoginResponse, Error> {
        self.http.refresh(&Token::new(refresh_token)).await
    }

    /// Mails a link that changes the address, or that upgrades a guest. `password` is the current one, if there is one.
    pub async fn change_email(&self, email: &str, password: Option<&str>) -> Result<(), Error> {
        let body = json!({"email": email, "password": password});
        accepted(&self.post_as_user("email", &body).await?)
    }

    /// Changes the password. All earlier tokens are revoked, including those of this client.
    pub async fn change_password(
        &self,
        password: &str,
        new_password: &str,
    ) -> Result<LoginResponse, Error> {
        let body = json!({"password": password, "new_password": new_password});
        self.post_as_user("password", &body).await?.session()
    }

    /// Deletes the account and purges its data, which cannot be undone.
    pub async fn delete_account(&self, password: Option<&str>) -> Result<(), Error> {
        accepted(
            &self
                .post_as_user("delete", &json!({"password": password}))
                .await?,
        )
    }

    async fn post_as_user(&self, route: &str, body: &Json) -> Result<Reply, Error> {
        send_with_token(&self.tokens, |token| self.post(route, body, token)).await
    }

    async fn post(&self, route: &str, body: &Json, token: Option<Token>) -> Result<Reply, Error> {
        let path = ["v1", "api", "auth", route];
        let build = |base: &str| HttpRequest {
            body: Some(body.to_string()),
            ..request(
                Method::Post,
                url(base, &path, std::iter::empty()),
                token.as_ref(),
            )
        };
        self.http.transport.send(Repeat::Unsafe, None, build).await
    }
}

/// Checks a response that has only a message, as that of a logout does.
fn accepted(reply: &Reply) -> Result<(), Error> {
    logout_reply(reply.status, &reply.body).map_err(|error| reply.error(error))
}
