//! Session configuration.

/// The settings of a [`Session`](super::Session).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionOptions {
    /// The WebSocket URLs to try in turn, such as `ws://host:port/v1/ws`. There must be at least one.
    /// [`websocket_url`](crate::http::websocket_url) derives one from an HTTP URL.
    pub urls: Vec<String>,
    pub authenticate_by: AuthenticateBy,
    pub backoff: BackoffOptions,
    pub heartbeat: HeartbeatOptions,
    /// The timeout for opening a socket.
    pub open_timeout_ms: u64,
    /// The timeout for the server's response to the credentials.
    pub authenticate_timeout_ms: u64,
}

impl SessionOptions {
    /// Returns the defaults for one server: credentials in the first message, and unlimited reconnect attempts.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            urls: vec![url.into()],
            authenticate_by: AuthenticateBy::Message,
            backoff: BackoffOptions::default(),
            heartbeat: HeartbeatOptions::default(),
            open_timeout_ms: 10_000,
            authenticate_timeout_ms: 10_000,
        }
    }
}

/// The way in which credentials are sent when a WebSocket opens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuthenticateBy {
    /// In the first message. This works on every platform.
    #[default]
    Message,
    /// In the `Authorization` header of the upgrade request, which saves a round trip. Browsers cannot set this header,
    /// and passwords are still sent in the first message.
    Upgrade,
}

/// The reconnect backoff. Each delay is random between 0 and an upper bound, which doubles after each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackoffOptions {
    /// The upper bound of the first delay. The default is 500 ms.
    pub delay_first_ms: u64,
    /// The maximum upper bound. The default is 30 seconds.
    pub delay_max_ms: u64,
    /// The number of consecutive failed attempts after which the session fails, both initially and after a lost
    /// connection. The default, `None`, retries forever.
    pub attempts_max: Option<u32>,
}

impl BackoffOptions {
    /// Returns the upper bound of the delay after `failures` earlier failures, or `None` if no attempt is left.
    #[must_use]
    pub fn delay_bound_ms(&self, failures: u32) -> Option<u64> {
        // More doublings than this would exceed any sensible maximum delay.
        const DOUBLINGS_MAX: u32 = 20;
        let bound = self
            .delay_first_ms
            .saturating_mul(1 << failures.min(DOUBLINGS_MAX));
        let has_attempt = self.attempts_max.is_none_or(|most| failures < most);
        has_attempt.then_some(bound.min(self.delay_max_ms))
    }
}

impl Default for BackoffOptions {
    fn default() -> Self {
        Self {
            delay_first_ms: 500,
            delay_max_ms: 30_000,
            attempts_max: None,
        }
    }
}

/// The timing of the heartbeat that detects a dead connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatOptions {
    /// The idle time after which the client sends a ping. The default is 20 seconds, or 5 with several servers.
    pub idle_ms: u64,
    /// The time that the server has to reply before the client reconnects. The default is 10 seconds.
    pub answer_ms: u64,
}

impl HeartbeatOptions {
    /// Returns the defaults for this number of servers. Detecting a dead server early only helps if there is another.
    #[must_use]
    pub const fn for_servers(servers: usize) -> Self {
        Self {
            idle_ms: if servers > 1 { 5_000 } else { 20_000 },
            answer_ms: 10_000,
        }
    }
}

impl Default for HeartbeatOptions {
    fn default() -> Self {
        Self::for_servers(1)
    }
}
