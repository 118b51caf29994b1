//! Signs in and runs statements with `fetch`.

use futures::future::LocalBoxFuture;
use futures::lock::Mutex;
use js_sys::{Date, Math, Promise};
use kalam_link_core::auth::Token;
use kalam_link_core::http::{HttpRequest, SqlRequest, SqlResponse, login_reply, sql_reply};
use kalam_link_core::message::Credentials;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;
use web_sys::{Request, RequestInit, Response};

use super::{Error, Json};
use crate::driver::whole;

pub(super) const UNAUTHORIZED: u16 = 401;

#[wasm_bindgen]
extern "C" {
    /// The global `fetch` of a window or worker.
    fn fetch(request: &Request) -> Promise;
}

/// The credentials of a [`Client`](super::Client).
pub enum Auth {
    /// A user name and password. The client signs in again whenever its token expires.
    Password { user: String, password: String },
    /// A callback that returns a token. It is called for the first token, and whenever one expires or is rejected.
    Token(Box<dyn Fn() -> LocalBoxFuture<'static, Result<String, String>>>),
}

/// An HTTP client with a cached token.
pub(super) struct Http {
    url: String,
    auth: Auth,
    /// The cached token. It stays locked during a fetch, so that concurrent callers share the result.
    token: Mutex<Option<Token>>,
}

impl Http {
    pub fn new(url: &str, auth: Auth) -> Self {
        Self {
            url: url.to_owned(),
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
                let (status, body) = send(&HttpRequest::login(&self.url, user, password)).await?;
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
            send(&HttpRequest::sql(
                &self.url,
                &request,
                Some(&self.credentials().await?),
            ))
            .await
        };
        let (mut status, mut body) = attempt().await?;
        if status == UNAUTHORIZED {
            self.forget_token().await;
            (status, body) = attempt().await?;
        }
        Ok(sql_reply(status, body.as_bytes())?)
    }
}

/// Sends a request and returns the response's status and body.
async fn send(request: &HttpRequest) -> Result<(u16, String), Error> {
    let exchange = async {
        let init = RequestInit::new();
        init.set_method(request.method.as_str());
        init.set_body(&request.body.as_deref().into());
        let outgoing = Request::new_with_str_and_init(&request.url, &init)?;
        outgoing.headers().set("content-type", "application/json")?;
        if let Some(authorization) = &request.authorization {
            outgoing.headers().set("authorization", authorization)?;
        }
        let response: Response = JsFuture::from(fetch(&outgoing)).await?.unchecked_into();
        let body = JsFuture::from(response.text()?).await?;
        Ok((response.status(), body.as_string().unwrap_or_default()))
    };
    exchange
        .await
        .map_err(|error| Error::Unreachable(message_of(&error)))
}

/// Returns the message of a JavaScript exception.
pub(super) fn message_of(error: &JsValue) -> String {
    error.unchecked_ref::<js_sys::Error>().message().into()
}
