//! Authentication: the credentials that an application supplies, and the tokens that the client obtains and renews with
//! them.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use kalam_link_core::http::LoginResponse;
use kalam_link_core::message::Credentials;
use kalam_link_core::session::{CredentialsFailure, CredentialsReason};

use crate::error::Error;
use crate::http::Http;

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

/// The cached tokens and the request for new ones.
#[derive(Debug, Default)]
struct State {
    current: Option<TokenPair>,
    /// The fetch in flight, which concurrent callers share. It is weak because the fetch holds a reference to
    /// [`Tokens`].
    fetch: Option<WeakShared<Fetch>>,
}

type Fetch = BoxFuture<'static, Result<Token, Error>>;

/// An access token and the refresh token that came with it.
#[derive(Clone, Debug)]
struct TokenPair {
    access: Token,
    refresh: Option<Token>,
}

impl From<LoginResponse> for TokenPair {
    fn from(response: LoginResponse) -> Self {
        Self {
            access: Token::new(&response.access_token),
            refresh: Some(Token::new(&response.refresh_token)),
        }
    }
}

impl Tokens {
    pub fn new(auth: Auth, http: Arc<Http>) -> Arc<Self> {
        let current = match &auth.0 {
            Kind::Basic { token, .. } => token.clone().map(|access| TokenPair {
                access,
                refresh: None,
            }),
            Kind::None | Kind::Jwt { .. } | Kind::Exchange { .. } | Kind::Provider(_) => None,
        };
        Arc::new(Self {
            http,
            auth,
            state: Mutex::new(State {
                current,
                fetch: None,
            }),
        })
    }

    /// Returns whether a new token can be obtained.
    pub fn are_renewable(&self) -> bool {
        !matches!(self.auth.0, Kind::None | Kind::Jwt { .. })
    }

    /// Returns whether the application may supply different credentials later.
    pub fn have_provider(&self) -> bool {
        matches!(self.auth.0, Kind::Provider(_))
    }

    /// Returns the cached token, or fetches the first one. Returns `None` if the client has no credentials.
    pub async fn current_or_fetch(self: &Arc<Self>) -> Result<Option<Token>, Error> {
        match &self.auth.0 {
            Kind::None => Ok(None),
            Kind::Jwt { token } => Ok(Some(token.clone())),
            Kind::Basic { .. } | Kind::Exchange { .. } | Kind::Provider(_) => self
                .obtain(CredentialsReason::Connect, |_| true)
                .await
                .map(Some),
        }
    }

    /// Returns a replacement for a token that the server rejected.
    pub async fn newer_than(self: &Arc<Self>, rejected: &Token) -> Result<Token, Error> {
        self.obtain(CredentialsReason::Refused, |current| current != rejected)
            .await
    }

    /// Returns the token for the WebSocket. `last_sent` is the one that it used last.
    pub async fn for_socket(
        self: Arc<Self>,
        reason: CredentialsReason,
        last_sent: Option<Token>,
    ) -> Result<Token, Error> {
        match (&self.auth.0, reason) {
            (Kind::None, _) => Err(Error::NoCredentials),
            (Kind::Jwt { .. }, CredentialsReason::Expiring) => Err(Error::TokenEnded),
            // If the server rejects it again, the session fails with the server's message.
            (Kind::Jwt { token }, _) => Ok(token.clone()),
            (Kind::Provider(_), CredentialsReason::Connect) => self.obtain(reason, |_| false).await,
            (Kind::Basic { .. } | Kind::Exchange { .. }, CredentialsReason::Connect) => {
                self.obtain(reason, |_| true).await
            }
            (
                Kind::Basic { .. } | Kind::Exchange { .. } | Kind::Provider(_),
                CredentialsReason::Expiring | CredentialsReason::Refused,
            ) => {
                self.obtain(reason, |current| last_sent.as_ref() != Some(current))
                    .await
            }
        }
    }

    async fn obtain(
        self: &Arc<Self>,
        reason: CredentialsReason,
        is_usable: impl Fn(&Token) -> bool,
    ) -> Result<Token, Error> {
        let fetch = {
            let mut state = self.lock();
            if let Some(current) = &state.current
                && is_usable(&current.access)
            {
                return Ok(current.access.clone());
            }
            match state.fetch.as_ref().and_then(WeakShared::upgrade) {
                Some(running) => running,
                None => self.begin_fetch(reason, &mut state),
            }
        };
        fetch.await
    }

    fn begin_fetch(
        self: &Arc<Self>,
        reason: CredentialsReason,
        state: &mut State,
    ) -> Shared<Fetch> {
        let tokens = Arc::clone(self);
        let refresh = state
            .current
            .as_ref()
            .and_then(|current| current.refresh.clone());
        let fetch = async move {
            let fetched = tokens.fetch(reason, refresh).await;
            let mut state = tokens.lock();
            state.fetch = None;
            let current = fetched?;
            let access = current.access.clone();
            state.current = Some(current);
            Ok(access)
        };
        let fetch = fetch.boxed().shared();
        state.fetch = fetch.downgrade();
        fetch
    }

    async fn fetch(
        &self,
        reason: CredentialsReason,
        refresh: Option<Token>,
    ) -> Result<TokenPair, Error> {
        match &self.auth.0 {
            Kind::None => Err(Error::NoCredentials),
            Kind::Jwt { .. } => Err(Error::TokenEnded),
            Kind::Provider(provider) => Ok(TokenPair {
                access: Token::new(&provider(reason).await?),
                refresh: None,
            }),
            Kind::Basic { user, password, .. } => {
                self.refresh_or(refresh, self.http.login(user, password))
                    .await
            }
            Kind::Exchange { token } => self.refresh_or(refresh, self.http.exchange(token)).await,
        }
    }

    /// Refreshes the session, or signs in again if there is none or it has expired.
    async fn refresh_or(
        &self,
        refresh: Option<Token>,
        sign_in: impl Future<Output = Result<LoginResponse, Error>>,
    ) -> Result<TokenPair, Error> {
        if let Some(refresh) = refresh {
            match self.http.refresh(&refresh).await {
                Ok(response) => return Ok(response.into()),
                Err(error @ Error::SignIn { .. })
                    if error.credentials_failure() == CredentialsFailure::Permanent =>
                {
                    tracing::debug!(%error, "refresh token rejected");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(sign_in.await?.into())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The lock only guards assignments, so a poisoned state is still consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl From<Token> for Credentials {
    fn from(token: Token) -> Self {
        Self::Jwt {
            token: token.as_str().to_owned(),
        }
    }
}
