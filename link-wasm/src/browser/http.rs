//! Signs in and runs statements. `transport` chooses the server.

use futures::future::LocalBoxFuture;
use futures::lock::Mutex;
use js_sys::{Date, Math};
use kalam_link_core::auth::{Login, TokenMachine, TokenNeed, TokenStep};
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
    /// A user name and password. The client signs in once, and then refreshes its token.
    Password { user: String, password: String },
    /// A callback that returns a token. It is called for the first token, and whenever one expires or is rejected.
    Token(Box<dyn Fn() -> LocalBoxFuture<'static, Result<String, String>>>),
}

/// An HTTP client with a cached token.
pub(super) struct Http {
    transport: Transport,
    auth: Auth,
    /// The tokens and the error of the last sign-in. They stay locked during a renewal, so that callers share its result.
    tokens: Mutex<(TokenMachine, Option<Error>)>,
    /// The secret that makes refreshes idempotent.
    retry_key: String,
}

impl Http {
    pub fn new(urls: Vec<String>, auth: Auth) -> Self {
        Self {
            transport: Transport::new(urls),
            tokens: Mutex::new((TokenMachine::new(matches!(auth, Auth::Token(_))), None)),
            auth,
            retry_key: random_id(),
        }
    }

    /// Returns a token. `last` is the caller's last one, or `None` for the current one.
    pub async fn token(&self, need: TokenNeed, last: Option<&str>) -> Result<String, Error> {
        let ((tokens, error), now) = (&mut *self.tokens.lock().await, || whole(Date::now()));
        // The callback is documented to be called only for the first token, and to replace one.
        let need = if need == TokenNeed::Connect {
            TokenNeed::Call
        } else {
            need
        };
        if let Some(token) = tokens.usable(need, last, now()) {
            return Ok(token.to_owned());
        }
        let (user, password) = match &self.auth {
            Auth::Password { user, password } => (user, password),
            Auth::Token(provider) => {
                let token = provider().await.map_err(Error::NoToken)?;
                tokens.renew(need, Login::Token, &token, now());
                return Ok(token);
            }
        };
        let mut step = tokens.renew(need, Login::Password, "", now());
        while let TokenStep::Refresh | TokenStep::SignIn = step {
            let build = |base: &str| match tokens.refresh_token() {
                Some(token) => HttpRequest::idempotent_refresh(base, token, &self.retry_key),
                None => HttpRequest::login(base, user, password),
            };
            let (status, body) = self.transport.send(Repeat::Safe, build).await?;
            match login_reply(status, body.as_bytes()) {
                Ok(session) => {
                    tokens.signed_in(
                        session.access_token.clone(),
                        Some(session.refresh_token),
                        now(),
                    );
                    return Ok(session.access_token);
                }
                Err(rejection) => {
                    (*error, step) = (Some(rejection.into()), tokens.failed(status, now()))
                }
            }
        }
        Err(error.clone().expect("a sign-in has failed"))
    }

    pub async fn query(&self, sql: &str, params: &[Json]) -> Result<SqlResponse, Error> {
        let request = SqlRequest {
            sql: sql.to_owned(),
            params: Some(params.to_vec()),
            namespace_id: None,
            // Browsers silently resend a request when a reused connection closes, so make it idempotent.
            request_id: Some(random_id()),
        };
        let attempt = async |token: &str| {
            let credentials = Credentials::Jwt {
                token: token.to_owned(),
            };
            let build = |base: &str| HttpRequest::sql(base, &request, Some(&credentials));
            self.transport.send(Repeat::of_sql(sql), build).await
        };
        let token = self.token(TokenNeed::Call, None).await?;
        let (mut status, mut body) = attempt(&token).await?;
        if self.tokens.lock().await.0.should_renew_after(status) {
            (status, body) = attempt(&self.token(TokenNeed::Rejected, Some(&token)).await?).await?;
        }
        Ok(sql_reply(status, body.as_bytes())?)
    }
}

fn random_id() -> String {
    format!(
        "{:x}{:x}",
        Math::random().to_bits(),
        Math::random().to_bits()
    )
}

/// Returns the message of a JavaScript exception.
pub(super) fn message_of(error: &JsValue) -> String {
    error.unchecked_ref::<js_sys::Error>().message().into()
}
