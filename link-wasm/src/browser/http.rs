//! Signs in and runs statements. `transport` chooses the server.

use futures::future::LocalBoxFuture;
use futures::lock::Mutex;
use js_sys::{Date, Math};
use kalam_link_core::auth::Token;
use kalam_link_core::http::failover::Repeat;
use kalam_link_core::http::{HttpRequest, SqlRequest, SqlResponse, login_reply, sql_reply};
use kalam_link_core::message::Credentials;
use wasm_bindgen::prelude::*;

use super::transport::Transport;
use super::{Error, Json};
use crate::driver::whole;

pub(super) const UNAUTHORIZED: u16 = 401;

/// The credentials of a [`Client`](super::Client).
pub enum Auth {
    /// A user name and password. The client signs in again whenever its token expires.
    Password { user: String, password: String },
    /// A callback that returns a token. It is called for the first token, and whenever one expires or is rejected.
    Token(Box<dyn Fn() -> LocalBoxFuture<'static, Result<String, String>>>),
}

/// An HTTP client with a cached token.
pub(super) struct Http {
    transport: Transport,
    auth: Auth,
    /// The cached token. It stays locked during a fetch, so that concurrent callers share the result.
    token: Mutex<Option<Token>>,
}

impl Http {
    pub fn new(urls: Vec<String>, auth: Auth) -> Self {
        Self {
            transport: Transport::new(urls),
            auth,
            token: Mutex::new(None),
        }
    }

    pub async fn forget_token(&self) {
        *self.token.lock().await = None;
    }

    pub async fn credentials(&self) -> Result<Credentials, Error> {
        let mut cached = self.token.lock().await;
        let token = match (&*cached, &self.auth) {
            (Some(token), _) if !token.needs_refresh(whole(Date::now())) => {
                token.as_str().to_owned()
            }
            (_, Auth::Token(provider)) => provider().await.map_err(Error::NoToken)?,
            (_, Auth::Password { user, password }) => {
                let login = |base: &str| HttpRequest::login(base, user, password);
                let (status, body) = self.transport.send(Repeat::Safe, login).await?;
                login_reply(status, body.as_bytes())?.access_token
            }
        };
        *cached = Some(Token::new(&token));
        Ok(Credentials::Jwt { token })
    }

    pub async fn query(&self, sql: &str, params: &[Json]) -> Result<SqlResponse, Error> {
        let request = SqlRequest {
            sql: sql.to_owned(),
            params: Some(params.to_vec()),
            namespace_id: None,
            // Browsers silently resend a request when a reused connection closes, so make it idempotent.
            request_id: Some(format!(
                "{:x}{:x}",
                Math::random().to_bits(),
                Math::random().to_bits()
            )),
        };
        let attempt = async || {
            let credentials = self.credentials().await?;
            let build = |base: &str| HttpRequest::sql(base, &request, Some(&credentials));
            self.transport.send(Repeat::of_sql(sql), build).await
        };
        let (mut status, mut body) = attempt().await?;
        if status == UNAUTHORIZED {
            self.forget_token().await;
            (status, body) = attempt().await?;
        }
        Ok(sql_reply(status, body.as_bytes())?)
    }
}

/// Returns the message of a JavaScript exception.
pub(super) fn message_of(error: &JsValue) -> String {
    error.unchecked_ref::<js_sys::Error>().message().into()
}
