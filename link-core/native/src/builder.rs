//! Client configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kalam_link_core::offline::{Offline, OfflineOptions};
use kalam_link_core::session::{
    AuthenticateBy, BackoffOptions, HeartbeatOptions, Session, SessionOptions,
};
use rustls::ClientConfig;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::auth::{Auth, Tokens};
use crate::client::Client;
use crate::driver::{OfflineDriver, Parts};
use crate::error::Error;
use crate::http::{Http, millis};
use crate::outbox::{OutboxState, OutboxView};
use crate::server_url::Address;
use crate::storage::{AnyStorage, Storage};
use crate::tls::{self, Pem, Trust};
use crate::transport::{HttpTransport, Timeouts};

// Longer than the server's default statement timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const BUFFER_ROWS: usize = 10_000;

/// A builder for a [`Client`], created by [`Client::builder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ClientBuilder {
    urls: Vec<String>,
    auth: Auth,
    timeouts: Timeouts,
    authenticate_by: AuthenticateBy,
    backoff: BackoffOptions,
    heartbeat: Option<HeartbeatOptions>,
    buffer_rows: usize,
    trust: Trust,
    offline: Option<(AnyStorage, OfflineOptions, Keys)>,
}

/// The primary key columns of each table.
type Keys = BTreeMap<String, Vec<String>>;

impl ClientBuilder {
    pub(crate) fn new(url: impl Into<String>) -> Self {
        Self {
            urls: vec![url.into()],
            auth: Auth::none(),
            timeouts: Timeouts {
                connect: CONNECT_TIMEOUT,
                request: REQUEST_TIMEOUT,
            },
            authenticate_by: AuthenticateBy::Message,
            backoff: BackoffOptions::default(),
            heartbeat: None,
            buffer_rows: BUFFER_ROWS,
            trust: Trust::System,
            offline: None,
        }
    }

    /// Adds another server of the same cluster. The client fails over to it when the preceding servers are
    /// unavailable, and adds a request id to every write so that none is applied twice.
    pub fn url(mut self, url: impl Into<String>) -> Self {
        self.urls.push(url.into());
        self
    }

    /// Sets the credentials. The default is [`Auth::none`].
    pub fn auth(mut self, auth: Auth) -> Self {
        self.auth = auth;
        self
    }

    /// Sets the timeout for opening a connection, and for authenticating it. The default is 10 seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.connect = timeout;
        self
    }

    /// Sets the timeout for the response to a request. The default is 120 seconds.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.request = timeout;
        self
    }

    /// Sets how the token is sent when the WebSocket opens. The default is in the first message.
    pub fn authenticate_by(mut self, authenticate_by: AuthenticateBy) -> Self {
        self.authenticate_by = authenticate_by;
        self
    }

    /// Sets the reconnect delays and the maximum number of attempts.
    pub fn backoff(mut self, backoff: BackoffOptions) -> Self {
        self.backoff = backoff;
        self
    }

    /// Sets the heartbeat timing, which determines how quickly a dead connection is detected.
    pub fn heartbeat(mut self, heartbeat: HeartbeatOptions) -> Self {
        self.heartbeat = Some(heartbeat);
        self
    }

    /// Sets how many unread rows a [`Subscription`](crate::Subscription) buffers. The default is 10,000.
    ///
    /// When the buffer is half full, the client stops requesting batches of the initial snapshot. When it is full, the
    /// subscription is also paused on the server, and resumes once the application has caught up.
    pub fn buffer_rows(mut self, rows: usize) -> Self {
        self.buffer_rows = rows.max(1);
        self
    }

    /// Trusts the certificate authorities in a PEM file's contents, instead of the operating system's. A server's
    /// self-signed certificate works too.
    ///
    /// Only the last call of this method, [`pinned_certificates`](Self::pinned_certificates) or [`tls`](Self::tls)
    /// takes effect.
    pub fn ca_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.trust = Trust::Authorities(Pem(pem.into()));
        self
    }

    /// Trusts only servers that present one of the certificates in a PEM file's contents. The certificate's host names,
    /// issuer and expiry are not checked, so this works under any URL, but only until the certificate is renewed.
    pub fn pinned_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.trust = Trust::Pinned(Pem(pem.into()));
        self
    }

    /// Sets the whole TLS configuration, for example to send a client certificate. By default, the client trusts the
    /// operating system's certificates.
    pub fn tls(mut self, config: ClientConfig) -> Self {
        self.trust = Trust::Custom(Box::new(config));
        self
    }

    /// Gives the client an [`Outbox`](crate::Outbox), and stores the results of [`Client::live`] on the device.
    ///
    /// `keys` has the primary key columns of each table that the outbox writes, such as `("app.tasks", &["id"])`.
    pub fn offline(
        mut self,
        storage: impl Storage,
        options: OfflineOptions,
        keys: &[(&str, &[&str])],
    ) -> Self {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let keys = keys
            .iter()
            .map(|(table, key)| ((*table).to_owned(), owned(key)));
        self.offline = Some((AnyStorage::new(storage), options, keys.collect()));
        self
    }

    /// Creates the client on the current tokio runtime. The WebSocket opens on first use.
    ///
    /// Fails if a URL or a certificate is invalid, or if it is called outside a runtime.
    pub fn build(self) -> Result<Client, Error> {
        let runtime = Handle::try_current().map_err(|_| Error::NoRuntime)?;
        let addresses: Vec<Address> = self
            .urls
            .iter()
            .map(|url| Address::parse(url))
            .collect::<Result<_, _>>()?;
        let tls = match &self.trust {
            Trust::System if !addresses.iter().any(Address::is_encrypted) => {
                tls::config(&Trust::NoRoots)?
            }
            trust => tls::config(trust)?,
        };
        let bases = addresses.iter().map(|address| address.http.clone());
        let transport = HttpTransport::new(bases.collect(), self.timeouts, tls.clone())?;
        let http = Arc::new(Http::new(transport)?);
        let tokens = Tokens::new(self.auth.clone(), Arc::clone(&http));
        let settings = SocketSettings {
            options: self.session_options(&addresses),
            tls: Arc::new(tls),
            buffer_rows: self.buffer_rows,
        };
        let mut parts = settings.parts(&tokens)?;
        let offline = self.offline.map(|(storage, options, keys)| {
            let core = Offline::new(options, &http.new_request_id(), &mut parts.session);
            let (sender, state) = watch::channel(OutboxState::default());
            let driver = OfflineDriver::new(
                core,
                storage,
                Arc::clone(&http),
                Arc::clone(&tokens),
                sender,
            );
            (
                driver,
                OutboxView {
                    keys: Arc::new(keys),
                    state,
                },
            )
        });
        let (offline, outbox) = offline.unzip();
        parts.offline = offline;
        Ok(Client::start(
            http,
            parts,
            outbox,
            Arc::new(settings),
            &runtime,
        ))
    }

    /// Creates the client and opens its WebSocket, so that a wrong URL or password is reported immediately.
    ///
    /// After this first connection, the client reconnects automatically.
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.build()?;
        client.connected().await?;
        Ok(client)
    }

    fn session_options(&self, addresses: &[Address]) -> SessionOptions {
        let sockets = addresses.iter().map(|address| address.socket.clone());
        let connect_timeout_ms = millis(self.timeouts.connect);
        SessionOptions {
            urls: sockets.collect(),
            authenticate_by: self.authenticate_by,
            backoff: self.backoff,
            heartbeat: self
                .heartbeat
                .unwrap_or(HeartbeatOptions::for_servers(addresses.len())),
            open_timeout_ms: connect_timeout_ms,
            authenticate_timeout_ms: connect_timeout_ms,
        }
    }
}

/// The settings of a client's WebSocket, which the clients of [`Client::connect_as`] inherit.
#[derive(Debug)]
pub(crate) struct SocketSettings {
    options: SessionOptions,
    tls: Arc<ClientConfig>,
    buffer_rows: usize,
}

impl SocketSettings {
    /// Returns the parts of a new driver without offline mode.
    pub fn parts(&self, tokens: &Arc<Tokens>) -> Result<Parts, Error> {
        let seed = getrandom::u64().map_err(Error::Random)?;
        let mut session = Session::new(self.options.clone(), seed);
        session.request_deltas();
        Ok(Parts {
            session,
            offline: None,
            tokens: Arc::clone(tokens),
            tls: Arc::clone(&self.tls),
            addresses: self.options.urls.len(),
            buffer_rows: self.buffer_rows,
            backoff: self.options.backoff,
        })
    }
}
