//! Registers a PostgreSQL connection. It has no subscriptions, but is listed, killed and revoked like a WebSocket.

use std::net::IpAddr;
use std::sync::Arc;

use kalam_model::{Timestamp, UserId};

use crate::feed::outbound_queue::{ConnQueue, Event, Peer, QueueLimits};
use crate::service::{Live, POSTGRES_TRANSPORT};

/// A connection's row in `system.sessions`, which lasts until this guard is dropped.
pub struct SessionEntry {
    live: Arc<Live>,
    queue: Arc<ConnQueue>,
}

/// A notification that can close a connection.
pub enum SessionEvent {
    /// The credentials may have been revoked.
    AccountChanged,
    Close {
        reason: &'static str,
    },
}

impl SessionEntry {
    /// Registers an authenticated connection. `sponsor` is another account that its credentials depend on.
    pub fn new(live: &Arc<Live>, address: IpAddr, user: &UserId, sponsor: Option<UserId>) -> Self {
        let (number, now) = (live.registry.next_connection(), Timestamp::now());
        let queue = Arc::new(ConnQueue::new(number, QueueLimits::default(), now));
        let peer = Peer {
            client_addr: Some(address.to_string().into()),
            transport: POSTGRES_TRANSPORT,
        };
        live.registry.connect(&queue, peer, now);
        live.registry.set_sponsor(number, sponsor);
        live.registry.identify(number, user);
        // An account change between verification and now did not notify this connection.
        queue.push_user_changed();
        Self {
            live: Arc::clone(live),
            queue,
        }
    }

    /// Returns the connection's event queue. Call [`take_events`](Self::take_events) when it notifies.
    pub const fn queue(&self) -> &Arc<ConnQueue> {
        &self.queue
    }

    pub fn record_activity(&self, now: Timestamp) {
        self.queue.frame_received(now);
    }

    pub fn take_events(&self) -> impl Iterator<Item = SessionEvent> + use<> {
        self.queue
            .take()
            .0
            .into_iter()
            .filter_map(|event| match event {
                Event::UserChanged => Some(SessionEvent::AccountChanged),
                Event::SessionKilled => Some(SessionEvent::Close {
                    reason: "terminated by KILL SESSION",
                }),
                Event::Reconnect { reason } => Some(SessionEvent::Close { reason }),
                _ => None,
            })
    }
}

impl Drop for SessionEntry {
    fn drop(&mut self) {
        self.live.registry.disconnect(self.queue.connection());
    }
}
