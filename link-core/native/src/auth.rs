//! Authentication: the credentials that an application supplies, and the tokens that the client obtains and renews with
//! them.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use futures::FutureExt as _;
use futures::future::{BoxFuture, WeakShared};
use kalam_link_core::auth::{Login, TokenFailure, TokenMachine, TokenNeed, TokenStep};
use kalam_link_core::http::LoginResponse;
use kalam_link_core::message::Credentials;
use kalam_link_core::session::{CredentialsFailure, CredentialsReason};

use crate::error::Error;
use crate::http::{Http, millis};

/// The credentials of a [`Client`](crate::Client). Its `Debug` output contains no secrets.
#[derive(Clone)]
pub struct Auth(Kind);

/// The authentication method behind an [`Auth`].
#[derive(Clone)]
enum Kind {
    None,
    Basic {
        user: String,
        password: String,
        /// An access token from an earlier sign-in.
        token: Option<Token>,
    },
    Jwt {
        token: Token,
    },
    Exchange {
        token: Token,
    },
    Session {
        access: Token,
        refresh: Token,
    },
    Provider(Provider),
}

/// The application's callback that returns a token.
type Provider = Arc<
    dyn Fn(CredentialsReason) -> BoxFuture<'static, Result<String, ProviderError>> + Send + Sync,
>;

impl Auth {
    /// Uses no credentials. This is enough for HTTP requests that the server allows without a token. The WebSocket
    /// always needs credentials.
    #[must_use]
    pub fn none() -> Self {
        Self(Kind::None)
    }

    /// Authenticates with a user name and password. The client signs in when it first needs a token, and renews the
    /// token automatically.
    pub fn basic(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self(Kind::Basic {
            user: user.into(),
            password: password.into(),
            token: None,
        })
    }

    /// Adds a cached access token from [`Client::sign_in`](crate::Client::sign_in) to [`Auth::basic`], which saves the
    /// first sign-in.
    ///
    /// If the server rejects the token, the client falls back to the password. Other kinds of credentials ignore this
    /// call.
    #[must_use]
    pub fn with_token(mut self, token: impl AsRef<str>) -> Self {
        if let Kind::Basic { token: known, .. } = &mut self.0 {
            *known = Some(Token::new(token.as_ref()));
        }
        self
    }

    /// Authenticates with a token that was obtained elsewhere. The client cannot renew it, so the connection closes
    /// when the token expires.
    pub fn jwt(token: impl AsRef<str>) -> Self {
        Self(Kind::Jwt {
            token: Token::new(token.as_ref()),
        })
    }

    /// Exchanges an OIDC provider's token for a KalamDB session when the client first needs a token, and then keeps
    /// refreshing that session.
    ///
    /// The provider must have `allow_exchange` enabled on the server.
    pub fn exchange(token: impl AsRef<str>) -> Self {
        Self(Kind::Exchange {
            token: Token::new(token.as_ref()),
        })
    }

    /// Continues a session from [`Accounts`](crate::Accounts), and keeps refreshing it. Give a session to only one client,
    /// because using a refresh token twice revokes the session.
    #[must_use]
    pub fn session(session: &LoginResponse) -> Self {
        Self(Kind::Session {
            access: Token::new(&session.access_token),
            refresh: Token::new(&session.refresh_token),
        })
    }

    /// Obtains tokens from a callback.
    ///
    /// The client calls `provider` before each connection, shortly before the current token expires, and after the
    /// server has rejected a token. Calls never overlap.
    pub fn provider<F, R>(provider: F) -> Self
    where
        F: Fn(CredentialsReason) -> R + Send + Sync + 'static,
        R: Future<Output = Result<String, ProviderError>> + Send + 'static,
    {
        Self(Kind::Provider(Arc::new(move |reason| {
            provider(reason).boxed()
        })))
    }
}

impl fmt::Debug for Auth {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::None => f.write_str("None"),
            Kind::Basic { user, .. } => write!(f, "Basic({user})"),
            Kind::Jwt { .. } => f.write_str("Jwt"),
            Kind::Exchange { .. } => f.write_str("Exchange"),
            Kind::Session { .. } => f.write_str("Session"),
            Kind::Provider(_) => f.write_str("Provider"),
        }
    }
}

/// An error that an [`Auth::provider`] callback returns instead of a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    /// A transient failure, such as a network error. The client will call the provider again.
    #[error("{0}")]
    Temporary(String),
    /// A failure that retrying cannot fix, such as a user who has signed out.
    #[error("{0}")]
    Permanent(String),
}

impl ProviderError {
    pub(crate) fn failure(&self) -> CredentialsFailure {
        match self {
            Self::Temporary(_) => CredentialsFailure::Temporary,
            Self::Permanent(_) => CredentialsFailure::Permanent,
        }
    }
}

/// A bearer token.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Token(Arc<str>);

impl Token {
    pub fn new(text: &str) -> Self {
        Self(Arc::from(text))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Token {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// The token cache, which HTTP requests and the WebSocket share.
#[derive(Debug)]
pub(crate) struct Tokens {
    http: Arc<Http>,
    auth: Auth,
    state: Mutex<State>,
}

/// The tokens and the request for new ones.
#[derive(Debug)]
struct State {
    machine: TokenMachine,
    /// The error of the last sign-in or refresh.
    error: Error,
    /// The renewal in flight, which concurrent callers share. It is weak because it holds a reference to [`Tokens`].
    renewal: Option<WeakShared<Renewal>>,
}

type Renewal = BoxFuture<'static, Result<Option<Token>, Error>>;

impl Tokens {
    pub fn new(auth: Auth, http: Arc<Http>) -> Arc<Self> {
        let mut machine = TokenMachine::new(matches!(auth.0, Kind::Provider(_)));
        if let Kind::Basic {
            token: Some(token), ..
        } = &auth.0
        {
            machine.renew(TokenNeed::Call, Login::Password, "", unix_ms());
            machine.signed_in(token.as_str().to_owned(), None, unix_ms());
        }
        if let Kind::Session { access, refresh } = &auth.0 {
            machine.renew(TokenNeed::Call, Login::Exchange, "", unix_ms());
            let refresh = Some(refresh.as_str().to_owned());
            machine.signed_in(access.as_str().to_owned(), refresh, unix_ms());
        }
        let state = Mutex::new(State {
            machine,
            error: Error::NoCredentials,
            renewal: None,
        });
        Arc::new(Self { http, auth, state })
    }

    /// Returns whether a request with this status is sent once more, with a new token.
    pub fn should_renew_after(&self, status: u16) -> bool {
        self.lock().machine.should_renew_after(status)
    }

    /// Returns whether the application may supply different credentials later.
    pub fn may_change(&self) -> bool {
        self.lock().machine.may_change()
    }

    /// Allows a rejected password to be sent again.
    pub fn allow_password(&self) {
        self.lock().machine.allow_password();
    }

    /// Returns a token for the application's call, or `None` if the client has no credentials.
    pub async fn current_or_fetch(self: &Arc<Self>) -> Result<Option<Token>, Error> {
        self.get(TokenNeed::Call, None).await
    }

    /// Returns the token for the WebSocket. `last_sent` is the one that it used last.
    pub async fn for_socket(
        self: Arc<Self>,
        reason: CredentialsReason,
        last_sent: Option<Token>,
    ) -> Result<Token, Error> {
        // A fixed token is sent again, so that the session fails with the server's message.
        let need = match (&self.auth.0, reason) {
            (Kind::Jwt { .. }, CredentialsReason::Refused) => TokenNeed::Connect,
            _ => reason.into(),
        };
        self.get(need, last_sent.as_ref())
            .await?
            .ok_or(Error::NoCredentials)
    }

    /// Returns a token that serves `need`. `last` is the caller's last one.
    pub async fn get(
        self: &Arc<Self>,
        need: TokenNeed,
        last: Option<&Token>,
    ) -> Result<Option<Token>, Error> {
        let renewal = {
            let mut state = self.lock();
            if let Some(token) = state
                .machine
                .usable(need, last.map(Token::as_str), unix_ms())
            {
                return Ok(Some(Token::new(token)));
            }
            state
                .renewal
                .as_ref()
                .and_then(WeakShared::upgrade)
                .unwrap_or_else(|| {
                    let tokens = Arc::clone(self);
                    let renewal = async move {
                        let renewed = tokens.renew(need).await;
                        tokens.lock().renewal = None;
                        renewed
                    };
                    let renewal = renewal.boxed().shared();
                    state.renewal = renewal.downgrade();
                    renewal
                })
        };
        renewal.await
    }

    async fn renew(&self, need: TokenNeed) -> Result<Option<Token>, Error> {
        let (login, credentials) = match &self.auth.0 {
            Kind::None => (Login::None, String::new()),
            Kind::Basic { .. } => (Login::Password, String::new()),
            Kind::Exchange { .. } | Kind::Session { .. } => (Login::Exchange, String::new()),
            Kind::Jwt { token } => (Login::Token, token.as_str().to_owned()),
            Kind::Provider(provider) => {
                let reason = match need {
                    TokenNeed::Rejected => CredentialsReason::Refused,
                    _ if self.lock().machine.stale(need, unix_ms()).is_some() => {
                        CredentialsReason::Expiring
                    }
                    _ => CredentialsReason::Connect,
                };
                (Login::Token, provider(reason).await?)
            }
        };
        let mut step = self
            .lock()
            .machine
            .renew(need, login, &credentials, unix_ms());
        loop {
            let refresh = self.lock().machine.refresh_token().map(Token::new);
            let session = match (step, &self.auth.0, refresh) {
                (TokenStep::Refresh, _, Some(refresh)) => self.http.refresh(&refresh).await,
                (TokenStep::SignIn, Kind::Basic { user, password, .. }, _) => {
                    self.http.login(user, password).await
                }
                (TokenStep::SignIn, Kind::Exchange { token }, _) => self.http.exchange(token).await,
                (TokenStep::SignIn, Kind::Session { .. }, _)
                | (TokenStep::Fail(TokenFailure::Request), ..) => {
                    return Err(self.lock().error.clone());
                }
                (TokenStep::Fail(_), ..) => return Err(Error::TokenEnded),
                _ => return Ok(self.lock().machine.token().map(Token::new)),
            };
            let mut state = self.lock();
            step = match session {
                Ok(session) => {
                    state.machine.signed_in(
                        session.access_token,
                        Some(session.refresh_token),
                        unix_ms(),
                    );
                    TokenStep::Ready
                }
                Err(error) => {
                    // A gateway's own 401 says nothing about the session.
                    let status = match &error {
                        Error::SignIn { status, reason, .. } if reason == "unauthorized" => *status,
                        _ => 0,
                    };
                    state.error = error;
                    state.machine.failed(status, unix_ms())
                }
            };
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The lock only guards assignments, so a poisoned state is still consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn unix_ms() -> u64 {
    millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

impl From<Token> for Credentials {
    fn from(token: Token) -> Self {
        Self::Jwt {
            token: token.as_str().to_owned(),
        }
    }
}
