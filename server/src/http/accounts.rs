//! The routes of self-service accounts. They accept no cookies, but those that return tokens set them as a login does.

use std::net::IpAddr;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts as _, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use kalam_link_core::ErrorCode;
use kalam_serving::auth::credentials::{Authorization, authorization};
use kalam_serving::auth::{Authenticated, Session, run_to_completion};
use kalam_serving::response::{RequestError, json};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use utoipa::ToSchema;

use super::auth::{AuthState, Cookies, SessionName, session_response};
use super::openapi;
use super::serve::Peer;

const LINK_REQUESTED: &str = "If the address can be used, a link will be sent to it";

/// The address that receives a link. The password is chosen when the link is confirmed.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MailLinkRequest {
    email: String,
}

/// The token of a mailed link.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ConfirmRequest {
    token: String,
    /// The new password. Only a link with the action `email` takes none.
    password: Option<String>,
}

/// A new address.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct EmailRequest {
    email: String,
    /// The current password, if the account has one.
    password: Option<String>,
}

/// The current password and its replacement.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PasswordRequest {
    password: String,
    new_password: String,
}

/// The confirmation of a deletion.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DeleteAccountRequest {
    /// The current password, if the account has one.
    password: Option<String>,
}

/// Mails a link that creates an account, or that resets the password if the address has an account.
#[utoipa::path(post, path = "/v1/api/auth/signup", tag = "auth", request_body = MailLinkRequest,
    responses((status = 202, body = openapi::Message), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn signup(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let MailLinkRequest { email } = call.json().await?;
        call.state.accounts.request_sign_up(&email, call.from)?;
        Ok(AccountReply::Accepted(LINK_REQUESTED))
    })
    .await
}

/// Mails a link that resets the password, if the address has an account.
#[utoipa::path(post, path = "/v1/api/auth/recover", tag = "auth", request_body = MailLinkRequest,
    responses((status = 202, body = openapi::Message), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn recover(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let MailLinkRequest { email } = call.json().await?;
        call.state.accounts.request_recovery(&email, call.from)?;
        Ok(AccountReply::Accepted(LINK_REQUESTED))
    })
    .await
}

/// Performs the action of a mailed link. A link from the route `email` also needs that account's access token.
#[utoipa::path(post, path = "/v1/api/auth/confirm", tag = "auth", params(SessionName), request_body = ConfirmRequest,
    security((), ("bearer" = [])),
    responses((status = 200, body = openapi::LoginResponse), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn confirm(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let ConfirmRequest { token, password } = call.json().await?;
        let accounts = &call.state.accounts;
        let confirming = accounts.confirm(&token, password, bearer(&call.headers), call.from);
        confirming.await.map(AccountReply::Session)
    })
    .await
}

/// Creates a guest account.
#[utoipa::path(post, path = "/v1/api/auth/guest", tag = "auth", params(SessionName),
    responses((status = 200, body = openapi::LoginResponse), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn guest(call: AccountCall) -> Response {
    call.respond(|call| async move {
        let session = call.state.accounts.create_guest(call.from).await?;
        Ok(AccountReply::Session(session))
    })
    .await
}

/// Mails a link that changes the caller's address, or that upgrades a guest.
#[utoipa::path(post, path = "/v1/api/auth/email", tag = "auth", request_body = EmailRequest,
    security(("bearer" = [])),
    responses((status = 202, body = openapi::Message), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn change_email(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let signed_in = call.signed_in().await?;
        let EmailRequest { email, password } = call.json().await?;
        let accounts = &call.state.accounts;
        accounts
            .request_email_change(&signed_in, &email, password.as_deref(), call.from)
            .await?;
        Ok(AccountReply::Accepted(LINK_REQUESTED))
    })
    .await
}

/// Changes the caller's password, and revokes all earlier tokens.
#[utoipa::path(post, path = "/v1/api/auth/password", tag = "auth", params(SessionName), request_body = PasswordRequest,
    security(("bearer" = [])),
    responses((status = 200, body = openapi::LoginResponse), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn change_password(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let signed_in = call.signed_in().await?;
        let body: PasswordRequest = call.json().await?;
        let accounts = &call.state.accounts;
        accounts
            .change_password(&signed_in, &body.password, body.new_password, call.from)
            .await
            .map(AccountReply::Session)
    })
    .await
}

/// Deletes the caller's account and purges its data, without a grace period.
#[utoipa::path(post, path = "/v1/api/auth/delete", tag = "auth", request_body = DeleteAccountRequest,
    security(("bearer" = [])),
    responses((status = 202, body = openapi::Message), (status = "4XX", body = openapi::AuthError)),
)]
pub(super) async fn delete_account(call: AccountCall) -> Response {
    call.respond(|mut call| async move {
        let signed_in = call.signed_in().await?;
        let DeleteAccountRequest { password } = call.json().await?;
        let accounts = &call.state.accounts;
        accounts
            .delete(&signed_in, password.as_deref(), call.from)
            .await?;
        Ok(AccountReply::Accepted(
            "The account is deleted, and its data is being purged",
        ))
    })
    .await
}

/// A request from an allowed origin.
pub(super) struct AccountCall {
    state: AuthState,
    cookies: Cookies,
    from: IpAddr,
    headers: HeaderMap,
    body: Body,
}

/// The result of a successful request.
enum AccountReply {
    Accepted(&'static str),
    Session(Session),
}

impl FromRequest<AuthState> for AccountCall {
    type Rejection = Response;

    async fn from_request(request: Request, state: &AuthState) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        state
            .check_origin(&parts.headers)
            .map_err(RequestError::into_auth_response)?;
        let cookies = Cookies::from_request_parts(&mut parts, state).await?;
        let peer = parts
            .extensions
            .get::<Peer>()
            .expect("the listener adds the peer");
        Ok(Self {
            state: state.clone(),
            cookies,
            from: peer.0.ip(),
            headers: parts.headers,
            body,
        })
    }
}

impl AccountCall {
    /// Runs a handler even if the client disconnects, which would otherwise separate a change from its procedure.
    async fn respond<F>(self, handle: impl FnOnce(Self) -> F) -> Response
    where
        F: Future<Output = Result<AccountReply, RequestError>> + Send + 'static,
    {
        let (state, cookies) = (self.state.clone(), self.cookies.clone());
        match run_to_completion(handle(self)).await {
            Ok(AccountReply::Accepted(message)) => json(
                StatusCode::ACCEPTED,
                &serde_json::json!({"message": message}),
            ),
            Ok(AccountReply::Session(session)) => session_response(&state, &cookies, Ok(session)),
            Err(failure) => failure.into_auth_response(),
        }
    }

    async fn json<T: DeserializeOwned>(&mut self) -> Result<T, RequestError> {
        self.state
            .body_limits
            .json(&self.headers, &mut self.body)
            .await
    }

    async fn signed_in(&mut self) -> Result<Authenticated, RequestError> {
        let token = bearer(&self.headers).ok_or_else(|| {
            RequestError::new(
                ErrorCode::MissingAuthorization,
                "send the access token as `Authorization: Bearer <token>`",
            )
        })?;
        let signed_in = self.state.auth.authenticate_bearer(token).await?;
        if let Some(rate) = &self.state.rate {
            rate.check(&signed_in.user.id, 1)?;
        }
        Ok(signed_in)
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    match authorization(headers)? {
        Authorization::Bearer(token) => Some(token),
        Authorization::Basic { .. } | Authorization::Malformed => None,
    }
}
