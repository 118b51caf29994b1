//! Mailed links: their requests, their signed tokens and their confirmation. Nothing is stored until a link is confirmed.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::users::{CredentialChange, random_account_name};
use kalam_engine::{Error, audited};
use kalam_link_core::ErrorCode;
use kalam_model::{Authentication, Role, Timestamp, UserId, UserRecord};
use lettre::Address;
use serde::{Deserialize, Serialize};

use super::mail::{Mail, MailPurpose, MailRequest};
use super::{Accounts, audit_record};
use crate::auth::{Authenticated, Session, auth_failure};
use crate::response::RequestError;

pub(super) const LINK_SECONDS: u64 = 3_600;

/// The limit of RFC 5321.
const ADDRESS_BYTES_MAX: usize = 254;

/// The change that a link allows.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum LinkAction {
    SignUp,
    Recover,
    Upgrade,
    ChangeEmail,
}

/// The claims of a link. Every kind of token has a required claim that the others lack, so none is accepted as another.
#[derive(Serialize, Deserialize)]
struct LinkClaims {
    action: LinkAction,
    email: String,
    /// For a sign-up, the name of the future account. A name is never reused, so that link also works only once.
    #[serde(rename = "sub")]
    user: UserId,
    /// The account's version, which the confirmation raises.
    #[serde(rename = "ver")]
    user_version: Option<u32>,
    /// The expiry, in seconds since 1970.
    exp: u64,
}

impl Accounts {
    pub fn request_sign_up(&self, email: &str, from: IpAddr) -> Result<(), RequestError> {
        self.require(self.config.sign_up, "sign_up")?;
        self.request_link(MailPurpose::SignUp, email, from)
    }

    pub fn request_recovery(&self, email: &str, from: IpAddr) -> Result<(), RequestError> {
        self.require(self.config.self_service, "self_service")?;
        self.request_link(MailPurpose::Recover, email, from)
    }

    pub async fn request_email_change(
        &self,
        signed_in: &Authenticated,
        email: &str,
        password: Option<&str>,
        from: IpAddr,
    ) -> Result<(), RequestError> {
        self.require_action(LinkAction::for_new_address(&signed_in.user))?;
        self.auth.reauthenticate(signed_in, password, from).await?;
        // The confirmation returns a session, which a provider without `allow_exchange` must not get.
        if !signed_in.is_own_session() {
            return Err(RequestError::new(
                ErrorCode::PermissionDenied,
                "this route needs a session: exchange the provider's token first",
            ));
        }
        self.request_link(
            MailPurpose::NewAddress(Arc::clone(&signed_in.user)),
            email,
            from,
        )
    }

    /// Performs the action of a link. `bearer` is the access token of the request.
    pub async fn confirm(
        &self,
        token: &str,
        password: Option<String>,
        bearer: Option<&str>,
        from: IpAddr,
    ) -> Result<Session, RequestError> {
        self.require(
            self.config.sign_up || self.config.self_service,
            "self_service",
        )?;
        let link: LinkClaims = self.auth.tokens.decode(token).map_err(|_| invalid_link())?;
        self.require_action(link.action)?;
        let account = self.check_link(&link, bearer).await?;
        if password.is_some() == (link.action == LinkAction::ChangeEmail) {
            let message = match password {
                Some(_) => "a link that changes the address takes no `password`",
                None => "the new `password` is missing",
            };
            return Err(RequestError::new(ErrorCode::InvalidInput, message));
        }
        let record = audit_record(link.action.audit_name(), &link.user, Some(from));
        let change = CredentialChange {
            email: Some(link.email),
            password,
            from,
        };
        let users = self.auth.engine.users();
        let Some(account) = account else {
            let user = audited(record, users.register(link.user, change)).await;
            return self
                .first_session(user.map_err(confirmation_failure)?)
                .await;
        };
        // The procedure must see the new address, but its rejection must not lock the user out of their data.
        let staged = users
            .stage_email(&account, &change)
            .await
            .map_err(confirmation_failure)?;
        if let Err(failure) = self.run_hook(&self.config.on_sign_in, &staged).await {
            users
                .withdraw_email(&staged, &account)
                .await
                .map_err(confirmation_failure)?;
            return Err(failure);
        }
        // After a concurrent confirmation, the procedure may have seen another address.
        self.auth.catch_up(Duration::ZERO).await?;
        let current = users.get(&staged.id).map_err(auth_failure)?;
        if current.is_none_or(|current| current.revision != staged.revision) {
            return Err(invalid_link());
        }
        let user = audited(record, users.change_credentials(&staged, change)).await;
        self.auth
            .start_session(user.map_err(confirmation_failure)?)
            .await
    }

    /// Returns the mail for a request, if its address gets one.
    pub(super) async fn compose(
        &self,
        request: &MailRequest,
    ) -> Result<Option<Mail>, RequestError> {
        self.auth.catch_up(Duration::ZERO).await?;
        let email = request.to.to_string();
        let owner = self
            .auth
            .engine
            .users()
            .find_by_email(&email)
            .map_err(auth_failure)?;
        let (action, account) = match (&request.purpose, &owner) {
            (MailPurpose::NewAddress(user), _) => (LinkAction::for_new_address(user), Some(user)),
            (MailPurpose::SignUp, None) => (LinkAction::SignUp, None),
            (_, Some(owner)) if can_recover(owner) => (LinkAction::Recover, Some(owner)),
            _ => return Ok(None),
        };
        let token = self.auth.tokens.encode(&LinkClaims {
            action,
            email: email.clone(),
            user: match account {
                Some(account) => account.id.clone(),
                None => random_account_name().map_err(auth_failure)?,
            },
            user_version: account.map(|account| account.version),
            exp: Timestamp::now().unix_ms() / 1_000 + LINK_SECONDS,
        })?;
        let (name, subject, instruction) = action.wording();
        let link = format!(
            "{}#kalam_action={name}&kalam_token={token}",
            self.config.link_url
        );
        let text = format!(
            "{instruction}:\n\n{link}\n\nThe link works once and expires in one hour. If you did not request it, ignore this message.\n"
        );
        Ok(Some(Mail {
            to: email,
            subject,
            text,
            link,
        }))
    }

    /// Queues a mail. The address is looked up later, so neither the response nor its timing depends on the accounts.
    fn request_link(
        &self,
        purpose: MailPurpose,
        email: &str,
        from: IpAddr,
    ) -> Result<(), RequestError> {
        let mailer = self.mailer.as_ref().ok_or_else(|| {
            RequestError::new(
                ErrorCode::PermissionDenied,
                "permission denied: the setting `mail.smtp_url` is missing",
            )
        })?;
        let to = parse_address(email)
            .ok_or_else(|| RequestError::new(ErrorCode::InvalidInput, "invalid email address"))?;
        let request = MailRequest { to, purpose };
        if self.limits.charge_mail(from, &request)? {
            mailer.enqueue(request)?;
        }
        Ok(())
    }

    /// Returns the account of a link that can still be used, or `None` for a sign-up.
    async fn check_link(
        &self,
        link: &LinkClaims,
        bearer: Option<&str>,
    ) -> Result<Option<Arc<UserRecord>>, RequestError> {
        self.auth.catch_up(Duration::ZERO).await?;
        let account = self
            .auth
            .engine
            .users()
            .get(&link.user)
            .map_err(auth_failure)?;
        // SET EMAIL does not raise the version.
        let email = account.as_deref().and_then(UserRecord::verified_email);
        if link.exp <= Timestamp::now().unix_ms() / 1_000
            || link.user_version != account.as_ref().map(|account| account.version)
            || (link.action == LinkAction::Recover && email != Some(link.email.as_str()))
        {
            return Err(invalid_link());
        }
        // Otherwise, a stranger who opens the link would get the account, or give it their address.
        if matches!(link.action, LinkAction::Upgrade | LinkAction::ChangeEmail) {
            let denied = || {
                RequestError::new(
                    ErrorCode::PermissionDenied,
                    "open the link while you are signed in to the account that requested it",
                )
            };
            let signed_in = self
                .auth
                .authenticate_bearer(bearer.ok_or_else(denied)?)
                .await?;
            if !signed_in.is_own_session() || signed_in.user.id != link.user {
                return Err(denied());
            }
        }
        Ok(account)
    }

    fn require_action(&self, action: LinkAction) -> Result<(), RequestError> {
        if action == LinkAction::ChangeEmail {
            self.require(self.config.self_service, "self_service")?;
        }
        if matches!(action, LinkAction::Upgrade | LinkAction::SignUp) {
            self.require(self.config.sign_up, "sign_up")?;
        }
        Ok(())
    }
}

impl LinkAction {
    fn for_new_address(user: &UserRecord) -> Self {
        if user.is_guest() {
            Self::Upgrade
        } else {
            Self::ChangeEmail
        }
    }

    const fn audit_name(self) -> &'static str {
        match self {
            Self::SignUp => "SIGN_UP",
            Self::Recover => "RESET_PASSWORD",
            Self::Upgrade => "UPGRADE_GUEST",
            Self::ChangeEmail => "CHANGE_EMAIL",
        }
    }

    /// Returns the name in the link, the mail's subject, and the text before the link.
    const fn wording(self) -> (&'static str, &'static str, &'static str) {
        const CONFIRM: &str = "Confirm your email address";
        const SIGNED_IN: &str = "To use this address for your account, open this link in the browser in which you are signed in";
        match self {
            Self::SignUp => (
                "signup",
                CONFIRM,
                "To create your account, open this link and choose a password",
            ),
            Self::Recover => (
                "recover",
                "Reset your password",
                "This address has an account. To choose a new password, open this link",
            ),
            Self::Upgrade => ("upgrade", CONFIRM, SIGNED_IN),
            Self::ChangeEmail => ("email", CONFIRM, SIGNED_IN),
        }
    }
}

/// Returns whether access to the mailbox may replace the password. It never replaces an OIDC provider.
fn can_recover(user: &UserRecord) -> bool {
    user.role == Role::User
        && user.deleted_at.is_none()
        && matches!(user.authentication, Authentication::Password { .. })
}

/// Returns the address in lower case. Unicode has lookalikes, and quotes could hide a second `@` from a check of the domain.
fn parse_address(text: &str) -> Option<Address> {
    let text = text.trim().to_ascii_lowercase();
    let is_plain = text.len() <= ADDRESS_BYTES_MAX
        && text.is_ascii()
        && !text.contains(['"', '[', ':', '%', '!']);
    text.parse().ok().filter(|_| is_plain)
}

fn confirmation_failure(error: Error) -> RequestError {
    match error {
        Error::SubjectTaken { .. } => RequestError::new(
            ErrorCode::AlreadyExists,
            "this email address already has an account",
        )
        .with_auth_code("email_taken"),
        Error::Exists { .. } | Error::InvalidCredentials => invalid_link(),
        other => auth_failure(other),
    }
}

fn invalid_link() -> RequestError {
    RequestError::new(
        ErrorCode::InvalidInput,
        "the link is invalid, has expired or was already used: request a new one",
    )
    .with_auth_code("invalid_link")
}
