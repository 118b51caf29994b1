//! Self-service accounts: guests, password changes, deletion, and the procedures that run at sign-in and deletion.
//!
//! The operations that need an email address are in `links`. The server crate has the routes.

mod hourly_limits;
mod links;
mod mail;
mod mail_retries;
mod upkeep;

use std::net::IpAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use kalam_engine::audited;
use kalam_engine::users::{CredentialChange, random_account_name};
use kalam_executor::{Executor, RequestMeta};
use kalam_link_core::ErrorCode;
use kalam_link_core::http::SqlRequest;
use kalam_model::routine::ArgumentMode;
use kalam_model::{AuditRecord, Caller, Namespace, Role, TableId, Timestamp, UserId, UserRecord};
use serde_json::{Value as Json, json};

use crate::auth::{Auth, Authenticated, Session, auth_failure};
use crate::config::{AccountsConfig, Config, ConfigError};
use crate::response::RequestError;
use hourly_limits::HourlyLimits;
use mail::Mailer;

/// The service account that runs a procedure which takes the user as its arguments. `kalam import` creates it.
const HOOK_ACCOUNT: &str = "kalam_auth";

/// The operations with which users manage their own accounts.
pub struct Accounts {
    auth: Arc<Auth>,
    executor: Executor,
    config: AccountsConfig,
    limits: HourlyLimits,
    mailer: Option<Mailer>,
}

impl Accounts {
    pub fn new(
        auth: Arc<Auth>,
        executor: Executor,
        config: &Config,
    ) -> Result<Arc<Self>, ConfigError> {
        let accounts = Arc::new(Self {
            auth,
            executor,
            config: config.accounts.clone(),
            limits: HourlyLimits::new(&config.accounts),
            mailer: Mailer::new(&config.mail)?,
        });
        // The accounts own the authenticator, so its reference to them is weak.
        let weak = Arc::downgrade(&accounts);
        accounts.auth.sign_in_hook.get_or_init(|| {
            Box::new(move |user| {
                let own = weak.upgrade()?;
                Some(async move { own.run_sign_in_hook(&user).await }.boxed())
            })
        });
        accounts.log_open_objects();
        Ok(accounts)
    }

    /// Runs `accounts.on_sign_in`, and returns the session unless that procedure fails.
    pub async fn admit(&self, session: Session) -> Result<Session, RequestError> {
        self.run_sign_in_hook(&session.user).await?;
        Ok(session)
    }

    async fn run_sign_in_hook(&self, user: &UserRecord) -> Result<(), RequestError> {
        self.run_hook(&self.config.on_sign_in, user).await
    }

    pub async fn create_guest(&self, from: IpAddr) -> Result<Session, RequestError> {
        self.require(self.config.guests, "guests")?;
        self.limits.charge_guest(from)?;
        let id = random_account_name().map_err(auth_failure)?;
        let change = CredentialChange {
            email: None,
            password: None,
            from,
        };
        let record = audit_record("CREATE_GUEST", &id, Some(from));
        let user = audited(record, self.auth.engine.users().register(id, change)).await;
        self.first_session(user.map_err(auth_failure)?).await
    }

    /// Sets a new password, and returns the account's only valid session.
    pub async fn change_password(
        &self,
        signed_in: &Authenticated,
        password: &str,
        new_password: String,
        from: IpAddr,
    ) -> Result<Session, RequestError> {
        self.require(self.config.self_service, "self_service")?;
        self.auth
            .reauthenticate(signed_in, Some(password), from)
            .await?;
        let change = CredentialChange {
            email: None,
            password: Some(new_password),
            from,
        };
        let changing = self
            .auth
            .engine
            .users()
            .change_credentials(&signed_in.user, change);
        let user = audited(
            audit_record("CHANGE_PASSWORD", &signed_in.user.id, Some(from)),
            changing,
        )
        .await;
        self.auth.start_session(user.map_err(auth_failure)?).await
    }

    /// Runs `accounts.on_delete`, and then purges the account.
    pub async fn delete(
        &self,
        signed_in: &Authenticated,
        password: Option<&str>,
        from: IpAddr,
    ) -> Result<(), RequestError> {
        self.require(self.config.self_service, "self_service")?;
        self.auth.reauthenticate(signed_in, password, from).await?;
        self.run_hook(&self.config.on_delete, &signed_in.user)
            .await?;
        self.purge("DELETE_ACCOUNT", &signed_in.user.id, Some(from))
            .await
    }

    /// Signs a new account in. If `accounts.on_sign_in` rejects the account, its user could not even delete it.
    async fn first_session(&self, user: Arc<UserRecord>) -> Result<Session, RequestError> {
        match self.run_hook(&self.config.on_sign_in, &user).await {
            Ok(()) => self.auth.start_session(user).await,
            Err(mut failure) if failure.error.code != ErrorCode::PermissionDenied => {
                if !user.is_guest() {
                    failure.error.message += ": the account was created, so sign in later";
                }
                Err(failure)
            }
            Err(failure) => self
                .purge("REJECT_SIGN_UP", &user.id, None)
                .await
                .and(Err(failure)),
        }
    }

    async fn purge(
        &self,
        action: &str,
        id: &UserId,
        from: Option<IpAddr>,
    ) -> Result<(), RequestError> {
        let purging = self.auth.engine.users().purge(id, Timestamp::now());
        audited(audit_record(action, id, from), purging)
            .await
            .map_err(auth_failure)
    }

    /// Calls a configured procedure for a user. Other roles skip it, so that a broken procedure cannot lock out administrators.
    async fn run_hook(&self, procedure: &str, user: &UserRecord) -> Result<(), RequestError> {
        if procedure.is_empty() || user.role != Role::User {
            return Ok(());
        }
        let (mut caller, arguments) = self.hook_call(procedure, user)?;
        caller.is_hook = true;
        let request = SqlRequest::call(procedure, arguments);
        let outcome = Box::pin(
            self.executor
                .execute(&caller, &request, RequestMeta::default()),
        )
        .await;
        let Some(error) = outcome.error else {
            return Ok(());
        };
        // RAISE has this code. No message is logged, because it can contain values.
        if error.code != ErrorCode::SqlExecutionError {
            tracing::warn!(procedure, code = %error.code, "an account procedure failed");
        }
        Err(match error.code.http_status() {
            409 | 422 => RequestError::new(ErrorCode::RateLimitExceeded, error.message),
            429 | 500 | 503 => error.into(),
            _ => RequestError::new(ErrorCode::PermissionDenied, error.message)
                .with_auth_code("rejected"),
        })
    }

    /// Returns the caller and the arguments of a configured procedure. A procedure that requires two arguments gets the
    /// user's name and address, and runs without a signed-in user, as the triggers on Supabase's `auth.users` do.
    fn hook_call(
        &self,
        procedure: &str,
        user: &UserRecord,
    ) -> Result<(Caller, Json), RequestError> {
        let catalog = self.auth.engine.catalog();
        let def = procedure.split_once('.').and_then(|(namespace, name)| {
            let namespace = Namespace::new(catalog.public_schema().resolve(namespace)).ok()?;
            catalog.routine(&TableId::new(namespace, name).ok()?)
        });
        let arguments = def.into_iter().flat_map(|def| &def.arguments);
        let required =
            arguments.filter(|one| one.mode == ArgumentMode::In && one.default.is_none());
        if required.count() != 2 {
            return Ok((Caller::new(user.id.clone(), user.role), json!([])));
        }
        let id = UserId::new(HOOK_ACCOUNT).expect("the name is valid");
        let account = self.auth.engine.users().active(&id).map_err(auth_failure)?;
        if account.is_none_or(|account| account.role != Role::Service) {
            let message =
                format!("`{procedure}` has two arguments, so it needs the service account '{id}'");
            return Err(
                RequestError::new(ErrorCode::PermissionDenied, message).with_auth_code("rejected")
            );
        }
        let arguments = json!([user.id, user.verified_email()]);
        Ok((Caller::new(id, Role::Service), arguments))
    }

    /// Fails unless the setting `accounts.<name>` is on, and all nodes support it.
    fn require(&self, is_on: bool, name: &str) -> Result<(), RequestError> {
        if !is_on {
            let message = format!("permission denied: the setting `accounts.{name}` is off");
            return Err(RequestError::new(ErrorCode::PermissionDenied, message));
        }
        Ok(())
    }
}

/// Returns a record without the email address, because the audit log outlives a purge.
fn audit_record(action: &str, user: &UserId, from: Option<IpAddr>) -> AuditRecord {
    AuditRecord {
        at: Timestamp::now(),
        actor: user.clone(),
        as_user: None,
        action: action.to_owned(),
        target: user.to_string(),
        result: "success".to_owned(),
        details: None,
        request_id: None,
        address: from.map(|from| from.to_string()),
    }
}
