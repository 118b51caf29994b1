//! The `/v1/api/auth/*` routes. Tokens are returned both in the body and as cookies. Only these routes accept the
//! cookies, which prevents cross-site request forgery of SQL statements. Other origins neither use nor change them.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::body::Body;
use axum::extract::{FromRequestParts, Query, Request, State};
use axum::http::header::{CONTENT_TYPE, COOKIE, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use chrono::{DateTime, SecondsFormat, Utc};
use cookie::time::Duration;
use cookie::{Cookie, SameSite};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::{LoginResponse, MeResponse, RefreshRequest, UserInfo};
use kalam_model::{Timestamp, UserRecord};
use kalam_serving::accounts::Accounts;
use kalam_serving::auth::credentials::{Authorization, authorization, toggle_signature};
use kalam_serving::auth::jwt::IssuedToken;
use kalam_serving::auth::rate_limit::RateLimit;
use kalam_serving::auth::sign_in_log::SignInAttempt;
use kalam_serving::auth::{Auth, Authenticated, Session};
use kalam_serving::config::{Origins, Scheme};
use kalam_serving::metrics::Metrics;
use kalam_serving::response::{RequestError, json};
use serde::Deserialize;
use serde_json::json as object;
use utoipa::{IntoParams, ToSchema};

use super::cors::{check_browser_origin, is_from_own_origin};
use super::middleware::RequestId;
use super::read_body::BodyLimits;
use super::serve::Peer;
use super::{Exposure, openapi};

pub(super) const ACCESS_COOKIE: &str = "kalamdb_access";
pub(super) const REFRESH_COOKIE: &str = "kalamdb_refresh";

/// The length of a retry key. A short key could be guessed by someone who has stolen a used refresh token.
const RETRY_KEY_BYTES: RangeInclusive<usize> = 16..=128;

/// The maximum length of a session name.
const SESSION_NAME_BYTES_MAX: usize = 32;

/// The cookie names of a request. With `?session=name`, a web app has cookies of its own.
#[derive(Clone)]
pub(crate) struct Cookies {
    access: String,
    refresh: String,
    /// `SameSite` does not protect the cookies from other ports or subdomains, so those origins have none.
    is_own_origin: bool,
    /// A secret of the web app, without which the cookies' tokens are invalid.
    key: Option<HeaderValue>,
}

/// The query string of the routes that use cookies.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SessionName {
    /// A name that is appended to the names of the cookies.
    session: Option<String>,
}

impl FromRequestParts<AuthState> for Cookies {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &AuthState) -> Result<Self, Response> {
        let is_valid = |name: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
            (1..=SESSION_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
        };
        let suffix = match Query::<SessionName>::try_from_uri(&parts.uri)
            .map(|query| query.0.session)
        {
            Ok(None) => String::new(),
            Ok(Some(name)) if is_valid(&name) => format!("_{name}"),
            _ => {
                let message = format!(
                    "`session` must be 1 to {SESSION_NAME_BYTES_MAX} letters, digits, `_` or `-`"
                );
                return Err(
                    RequestError::new(ErrorCode::InvalidInput, message).into_auth_response()
                );
            }
        };
        Ok(Self {
            access: format!("{ACCESS_COOKIE}{suffix}"),
            refresh: format!("{REFRESH_COOKIE}{suffix}"),
            is_own_origin: is_from_own_origin(&parts.headers, state.scheme),
            key: parts.headers.get("x-cookie-key").cloned(),
        })
    }
}

/// The state of the auth routes.
#[derive(Clone)]
pub(crate) struct AuthState {
    pub auth: Arc<Auth>,
    pub accounts: Arc<Accounts>,
    pub metrics: Arc<Metrics>,
    pub body_limits: BodyLimits,
    pub rate: Option<Arc<RateLimit>>,
    pub origins: Arc<Origins>,
    pub exposure: Exposure,
    pub scheme: Scheme,
}

impl AuthState {
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<(), RequestError> {
        check_browser_origin(headers, &self.origins, self.exposure, self.scheme)
    }
}

/// A password, with a user name or a verified email address.
#[derive(Deserialize, ToSchema)]
pub(super) struct LoginRequest {
    /// The user name.
    user: Option<String>,
    /// The address, which applies if there is no `user`.
    email: Option<String>,
    password: String,
}

/// Logs in with a password, and returns an access token and a refresh token.
#[utoipa::path(post, path = "/v1/api/auth/login", tag = "auth", params(SessionName), request_body = LoginRequest, responses(
    (status = 200, body = openapi::LoginResponse),
    (status = 400, body = openapi::AuthError),
    (status = 401, body = openapi::AuthError),
    (status = 403, body = openapi::AuthError, description = "the request's origin is not allowed, or `accounts.on_sign_in` failed"),
    (status = 429, body = openapi::AuthError, description = "account_locked: retry after the delay in Retry-After"),
))]
pub(crate) async fn login(
    State(state): State<AuthState>,
    Extension(id): Extension<RequestId>,
    Extension(peer): Extension<Peer>,
    cookies: Cookies,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    // Without an origin check, any website could lock accounts with wrong passwords or log the browser in as someone
    // else.
    if let Err(failure) = state.check_origin(&parts.headers) {
        return failure.into_auth_response();
    }
    let (mut name, mut started) = (None, Instant::now());
    let session = async {
        let LoginRequest {
            user,
            email,
            password,
        } = state.body_limits.json(&parts.headers, &mut body).await?;
        (name, started) = (user.clone().or_else(|| email.clone()), Instant::now());
        let session = match (user, email) {
            (Some(user), _) => state.auth.login(&user, &password, peer.0.ip()).await,
            (None, Some(email)) => {
                state
                    .auth
                    .login_by_email(&email, &password, peer.0.ip())
                    .await
            }
            (None, None) => Err(RequestError::new(
                ErrorCode::InvalidInput,
                "missing field `user` or `email`",
            )),
        };
        state.accounts.admit(session?).await
    }
    .await;
    let attempt = SignInAttempt {
        name: name.as_deref(),
        from: peer.0.ip(),
        request_id: Some(id.as_str()),
        started,
    };
    state.auth.log_sign_in(&attempt, session.as_ref().err());
    state.metrics.login(session.is_ok());
    session_response(&state, &cookies, session)
}

/// Exchanges an OIDC provider's token for a refreshable session.
#[utoipa::path(post, path = "/v1/api/auth/exchange", tag = "auth", params(SessionName), security(("bearer" = [])), responses(
    (status = 200, body = openapi::LoginResponse),
    (status = 401, body = openapi::AuthError),
    (status = 403, body = openapi::AuthError, description = "the provider lacks `allow_exchange`, or the origin is not allowed"),
    (status = 429, body = openapi::AuthError, description = "retry after the delay in Retry-After"),
    (status = 503, body = openapi::AuthError, description = "the provider's keys cannot be fetched"),
))]
pub(crate) async fn exchange(
    State(state): State<AuthState>,
    Extension(id): Extension<RequestId>,
    Extension(peer): Extension<Peer>,
    cookies: Cookies,
    headers: HeaderMap,
) -> Response {
    // The response sets cookies, so the origin is checked as for a login.
    if let Err(failure) = state.check_origin(&headers) {
        return failure.into_auth_response();
    }
    let started = Instant::now();
    let session = match authorization(&headers) {
        Some(Authorization::Bearer(token)) => {
            state.auth.exchange(token, state.rate.as_deref()).await
        }
        _ => Err(RequestError::new(
            ErrorCode::MissingAuthorization,
            "send the provider's token as `Authorization: Bearer <token>`",
        )),
    };
    let attempt = SignInAttempt {
        name: None,
        from: peer.0.ip(),
        request_id: Some(id.as_str()),
        started,
    };
    state.auth.log_sign_in(&attempt, session.as_ref().err());
    state.metrics.login(session.is_ok());
    session_response(&state, &cookies, session)
}

/// Exchanges a refresh token for new tokens. Reusing a refresh token revokes its session.
///
/// With the optional body `{"retry_key": "<random string>"}`, the refresh can be repeated with the same key.
#[utoipa::path(post, path = "/v1/api/auth/refresh", tag = "auth", params(SessionName),
    security(("bearer" = []), ("refresh_cookie" = [])),
    responses(
        (status = 200, body = openapi::LoginResponse),
        (status = 401, body = openapi::AuthError),
    ),
)]
pub(crate) async fn refresh(
    State(state): State<AuthState>,
    cookies: Cookies,
    request: Request,
) -> Response {
    let (parts, mut body) = request.into_parts();
    let session = match cookies.token(&parts.headers, &[&cookies.refresh]) {
        Ok(token) => match retry_key(state.body_limits, &parts.headers, &mut body).await {
            Ok(key) => state.auth.refresh(&token, key).await,
            Err(failure) => Err(failure),
        },
        Err(failure) => Err(failure),
    };
    session_response(&state, &cookies, session)
}

/// Reads the optional body of a refresh. A body without a `retry_key`, such as `{}`, is ignored.
async fn retry_key(
    limits: BodyLimits,
    headers: &HeaderMap,
    body: &mut Body,
) -> Result<Option<String>, RequestError> {
    let kind = headers.get(CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json")) {
        return Ok(None);
    }
    let text = limits.text(headers, body).await?;
    match serde_json::from_slice::<RefreshRequest>(&text) {
        Ok(request) if RETRY_KEY_BYTES.contains(&request.retry_key.len()) => {
            Ok(Some(request.retry_key))
        }
        Ok(_) => Err(RequestError::new(
            ErrorCode::InvalidInput,
            "`retry_key` must be a random string of 16 to 128 bytes",
        )),
        Err(_) => Ok(None),
    }
}

/// Revokes the session of an access or refresh token.
#[utoipa::path(post, path = "/v1/api/auth/logout", tag = "auth", params(SessionName),
    security(("bearer" = []), ("refresh_cookie" = []), ("access_cookie" = [])),
    responses(
        (status = 200, body = openapi::Message),
        (status = 401, body = openapi::AuthError),
    ),
)]
pub(crate) async fn logout(
    State(state): State<AuthState>,
    cookies: Cookies,
    headers: HeaderMap,
) -> Response {
    let result = match cookies.token(&headers, &[&cookies.refresh, &cookies.access]) {
        Ok(token) => state.auth.logout(&token).await,
        Err(failure) => Err(failure),
    };
    match result {
        Ok(()) => {
            let mut response = json(StatusCode::OK, &object!({"message": "Logged out"}));
            for name in [&cookies.access, &cookies.refresh] {
                cookies.set(&mut response, name, "", 0, &state);
            }
            response
        }
        Err(failure) => failure.into_auth_response(),
    }
}

/// Returns the account that an access token, API key or OIDC token belongs to.
#[utoipa::path(get, path = "/v1/api/auth/me", tag = "auth", params(SessionName),
    security(("bearer" = []), ("access_cookie" = [])),
    responses(
        (status = 200, body = openapi::MeResponse),
        (status = 401, body = openapi::AuthError),
    ),
)]
pub(crate) async fn me(
    State(state): State<AuthState>,
    cookies: Cookies,
    headers: HeaderMap,
) -> Response {
    let access = match cookies.token(&headers, &[&cookies.access]) {
        Ok(token) => state.auth.authenticate_bearer(&token).await,
        Err(failure) => Err(failure),
    };
    match access {
        Ok(Authenticated { user, .. }) => {
            let body = MeResponse {
                user: user_info(&user),
                admin_ui_access: user.role.is_admin(),
            };
            json(StatusCode::OK, &body)
        }
        Err(failure) => failure.into_auth_response(),
    }
}

pub(super) fn session_response(
    state: &AuthState,
    cookies: &Cookies,
    session: Result<Session, RequestError>,
) -> Response {
    let Session {
        user,
        access,
        refresh,
    } = match session {
        Ok(session) => session,
        Err(failure) => return failure.into_auth_response(),
    };
    let body = LoginResponse {
        user: user_info(&user),
        admin_ui_access: user.role.is_admin(),
        expires_at: rfc3339(access.expires_at),
        access_token: access.token.clone(),
        refresh_token: refresh.token.clone(),
        refresh_expires_at: rfc3339(refresh.expires_at),
    };
    let mut body = object!(body);
    if user.is_guest() {
        body["is_guest"] = true.into();
    }
    let mut response = json(StatusCode::OK, &body);
    for (name, issued) in [(&cookies.access, &access), (&cookies.refresh, &refresh)] {
        cookies.set(
            &mut response,
            name,
            &issued.token,
            seconds_left(issued),
            state,
        );
    }
    response
}

pub(super) fn user_info(user: &UserRecord) -> UserInfo {
    UserInfo {
        id: user.id.clone(),
        username: user.id.to_string(),
        role: user.role,
        email: user.email.clone(),
        created_at: rfc3339(user.created_at),
        updated_at: rfc3339(user.updated_at),
    }
}

pub(super) fn rfc3339(time: Timestamp) -> String {
    DateTime::<Utc>::from_timestamp_micros(time.0)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::AutoSi, true)
}

fn seconds_left(issued: &IssuedToken) -> u64 {
    issued
        .expires_at
        .unix_ms()
        .saturating_sub(Timestamp::now().unix_ms())
        / 1_000
}

impl Cookies {
    /// Returns the request's Bearer token or, without an `Authorization` header, the first of `names` that is present.
    fn token(&self, headers: &HeaderMap, names: &[&str]) -> Result<String, RequestError> {
        match authorization(headers) {
            Some(Authorization::Bearer(token)) => Ok(token.to_owned()),
            Some(_) => Err(RequestError::new(
                ErrorCode::InvalidCredentials,
                "send the token as `Authorization: Bearer <token>`",
            )),
            None => names
                .iter()
                .find_map(|name| find_cookie(headers, name))
                .filter(|_| self.is_own_origin)
                .map(|cookie| self.toggle(cookie.value()))
                .ok_or_else(|| {
                    RequestError::new(
                        ErrorCode::MissingAuthorization,
                        "missing token: send it as Bearer, or as a cookie from the server's own origin",
                    )
                }),
        }
    }

    /// Converts a token to a cookie's value, or back.
    fn toggle(&self, value: &str) -> String {
        match &self.key {
            Some(key) => toggle_signature(value, key.as_bytes()),
            None => value.to_owned(),
        }
    }

    fn set(
        &self,
        response: &mut Response,
        name: &str,
        value: &str,
        max_age_s: u64,
        state: &AuthState,
    ) {
        if !self.is_own_origin {
            return;
        }
        let is_plain_loopback = matches!(
            (state.exposure, state.scheme),
            (Exposure::Loopback, Scheme::Http)
        );
        let cookie = Cookie::build((name, self.toggle(value)))
            .path("/v1/api/auth")
            .max_age(Duration::seconds(
                i64::try_from(max_age_s).unwrap_or(i64::MAX),
            ))
            .http_only(true)
            .same_site(SameSite::Strict)
            .secure(!is_plain_loopback)
            .build()
            .to_string();
        let cookie = HeaderValue::try_from(cookie).expect("a token contains only base64 and dots");
        response.headers_mut().append(SET_COOKIE, cookie);
    }
}

/// Returns the named cookie, unless it is missing or empty.
fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cookie<'a>> {
    let lines = headers.get_all(COOKIE).into_iter();
    lines
        .filter_map(|line| line.to_str().ok())
        .flat_map(Cookie::split_parse)
        .flatten()
        .find(|cookie| cookie.name() == name && !cookie.value().is_empty())
}
