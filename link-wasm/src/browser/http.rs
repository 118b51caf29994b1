//! Tokens and statements by `fetch`.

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
    /// That of a window or of a worker.
    fn fetch(request: &Request) -> Promise;
}

/// Who the client is.
pub enum Auth {
    Password {
        user: String,
        password: String,
    },
    /// Is asked for the first token, and whenever one ends or is refused.
    Token(Box<dyn Fn() -> LocalBoxFuture<'static, Result<String, String>>>),
}

pub(super) struct Http {
    url: String,
    auth: Auth,
    /// Locked while one is fetched, so that all who need it wait for the same.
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
        let mut known = self.token.lock().await;
        let token = match (&*known, &self.auth) {
            (Some(token), _) if !token.needs_refresh(whole(Date::now())) => {
                token.as_str().to_owned()
            }
            (_, Auth::Token(provider)) => provider().await.map_err(Error::NoToken)?,
            (_, Auth::Password { user, password }) => {
                let (status, body) = send(&HttpRequest::login(&self.url, user, password)).await?;
                login_reply(status, body.as_bytes())?.access_token
            }
        };
        *known = Some(Token::new(&token));
        Ok(Credentials::Jwt { token })
    }

    pub async fn query(&self, sql: &str, params: &[Json]) -> Result<SqlResponse, Error> {
        let request = SqlRequest {
            sql: sql.to_owned(),
            params: Some(params.to_vec()),
            namespace_id: None,
            // Browsers send a request again by themselves when a reused connection ends.
            request_id: Some(format!(
                "{:x}{:x}",
                Math::random().to_bits(),
                Math::random().to_bits()
            )),
        };
        let ask = async || {
            send(&HttpRequest::sql(
                &self.url,
                &request,
                Some(&self.credentials().await?),
            ))
            .await
        };
        let (mut status, mut body) = ask().await?;
        if status == UNAUTHORIZED {
            self.forget_token().await;
            (status, body) = ask().await?;
        }
        Ok(sql_reply(status, body.as_bytes())?)
    }
}

/// Status and body of the answer.
async fn send(request: &HttpRequest) -> Result<(u16, String), Error> {
    let answer = async {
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
    answer
        .await
        .map_err(|error| Error::Unreachable(message_of(&error)))
}

/// Of what the platform has thrown.
pub(super) fn message_of(error: &JsValue) -> String {
    error.unchecked_ref::<js_sys::Error>().message().into()
}
