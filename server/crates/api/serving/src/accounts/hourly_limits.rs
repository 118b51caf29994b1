//! The limits on guests and mails, which anyone can request without credentials.

use std::hash::Hash;
use std::mem::{Discriminant, discriminant};
use std::net::IpAddr;
use std::num::NonZeroU32;

use governor::clock::Clock as _;
use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use kalam_engine::users::ClientNetwork;
use kalam_link_core::ErrorCode;

use super::mail::{MailPurpose, MailRequest};
use crate::config::AccountsConfig;
use crate::response::RequestError;

/// The limits of one node. Guests and mails are counted separately, under their plural nouns.
pub(super) struct HourlyLimits {
    networks: HourlyLimit<(&'static str, ClientNetwork)>,
    total: HourlyLimit<&'static str>,
    /// Each purpose has its own limit, so that a stranger's requests cannot block a password reset.
    recipients: HourlyLimit<(Discriminant<MailPurpose>, String)>,
}

impl HourlyLimits {
    pub fn new(config: &AccountsConfig) -> Self {
        Self {
            networks: HourlyLimit::new(config.requests_per_ip_hour),
            total: HourlyLimit::new(config.requests_per_hour),
            recipients: HourlyLimit::new(config.mails_per_address_hour),
        }
    }

    pub fn charge_guest(&self, from: IpAddr) -> Result<(), RequestError> {
        self.charge("guests", from)
    }

    /// Returns whether the mail may be sent. The recipient's limit is no error, which would reveal other people's requests.
    pub fn charge_mail(
        &self,
        from: IpAddr,
        MailRequest { to, purpose }: &MailRequest,
    ) -> Result<bool, RequestError> {
        self.charge("mails", from)?;
        Ok(self
            .recipients
            .charge(&(discriminant(purpose), to.to_string()))
            .is_ok())
    }

    pub fn evict_idle(&self) {
        self.networks.0.iter().for_each(RateLimiter::retain_recent);
        self.recipients
            .0
            .iter()
            .for_each(RateLimiter::retain_recent);
    }

    /// Charges the network first, so that one client cannot use up the total.
    fn charge(&self, what: &'static str, from: IpAddr) -> Result<(), RequestError> {
        let charged = self.networks.charge(&(what, from.into()));
        charged
            .and_then(|()| self.total.charge(&what))
            .map_err(|wait_s| {
                let message = format!("too many {what} were requested: try again in {wait_s} s");
                RequestError::new(ErrorCode::RateLimitExceeded, message).with_retry_after(wait_s)
            })
    }
}

/// A token bucket for each key, which refills in an hour.
struct HourlyLimit<K: Clone + Eq + Hash>(Option<DefaultKeyedRateLimiter<K>>);

impl<K: Clone + Eq + Hash> HourlyLimit<K> {
    fn new(per_hour: u32) -> Self {
        Self(NonZeroU32::new(per_hour).map(|count| RateLimiter::keyed(Quota::per_hour(count))))
    }

    /// Fails with the number of seconds to wait.
    fn charge(&self, key: &K) -> Result<(), u64> {
        let Some(limiter) = &self.0 else {
            return Ok(());
        };
        limiter
            .check_key(key)
            .map_err(|until| until.wait_time_from(limiter.clock().now()).as_secs() + 1)
    }
}
