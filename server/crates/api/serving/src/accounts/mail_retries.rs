//! Sends the queued mails. It retries temporary failures, and adapts the number of connections to the SMTP server.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use kalam_executor::MailStats;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Accounts;
use super::links::LINK_SECONDS;
use super::mail::{DeliveryFailure, MailRequest, Mailer, QUEUED_MAX};

const CONNECTIONS_MAX: usize = 8;

/// The number of consecutive deliveries after which one more connection is tried.
const DELIVERIES_PER_STEP: u32 = 20;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(120);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// A limit on concurrent SMTP connections. Providers reject the connections above a number that they do not announce.
struct ConnectionLimit {
    permits: Semaphore,
    state: Mutex<LimitState>,
}

/// The current value of a [`ConnectionLimit`].
struct LimitState {
    /// The number of free and acquired permits.
    connections: usize,
    consecutive_deliveries: u32,
}

impl Accounts {
    pub(super) async fn send_queued_mail(&self) {
        let Some(mailer) = &self.mailer else { return };
        // A restart of this task has dropped its mails.
        self.count_mail(|stats| stats.discarded += std::mem::take(&mut stats.retrying));
        let limit = ConnectionLimit::new();
        let mut receiver = mailer.receiver.lock().await;
        stream::poll_fn(|context| receiver.poll_recv(context))
            .for_each_concurrent(QUEUED_MAX, |request| self.send(mailer, &limit, request))
            .await;
    }

    /// Tries to deliver a mail for as long as a link is valid.
    async fn send(&self, mailer: &Mailer, limit: &ConnectionLimit, request: MailRequest) {
        let deadline = Instant::now() + Duration::from_secs(LINK_SECONDS);
        let (mut pause, mut is_retry) = (FIRST_PAUSE, false);
        loop {
            let outcome = match timeout_at(deadline, limit.permits.acquire()).await {
                Ok(Ok(permit)) => {
                    let outcome = self.attempt(mailer, &request).await;
                    limit.release(permit, &outcome);
                    outcome
                }
                _ => Err(DeliveryFailure::Permanent(
                    "no connection became free in time".to_owned(),
                )),
            };
            match outcome {
                Ok(is_sent) => break self.count_mail(|stats| stats.sent += u64::from(is_sent)),
                Err(DeliveryFailure::Temporary(reason)) if Instant::now() + pause < deadline => {
                    tracing::warn!(reason, "a mail was not sent and will be retried");
                    self.count_mail(|stats| {
                        stats.retrying += u64::from(!is_retry);
                        stats.last_error = reason;
                    });
                }
                Err(DeliveryFailure::Temporary(reason) | DeliveryFailure::Permanent(reason)) => {
                    tracing::warn!(reason, "a mail was not sent and is discarded");
                    break self.count_mail(|stats| {
                        (stats.discarded, stats.last_error) = (stats.discarded + 1, reason);
                    });
                }
            }
            sleep(with_jitter(pause)).await;
            (pause, is_retry) = (PAUSE_MAX.min(pause * 2), true);
        }
        self.count_mail(|stats| stats.retrying -= u64::from(is_retry));
    }

    /// Returns whether a mail was sent, which not every address gets.
    async fn attempt(
        &self,
        mailer: &Mailer,
        request: &MailRequest,
    ) -> Result<bool, DeliveryFailure> {
        let sending = timeout(DELIVERY_TIMEOUT, async {
            match self.compose(request).await {
                Ok(Some(mail)) => mailer.deliver(&request.to, mail).await.map(|()| true),
                Ok(None) => Ok(false),
                Err(failure) => Err(DeliveryFailure::Temporary(failure.error.message)),
            }
        });
        sending
            .await
            .unwrap_or_else(|elapsed| Err(DeliveryFailure::Temporary(elapsed.to_string())))
    }

    fn count_mail(&self, change: impl FnOnce(&mut MailStats)) {
        change(&mut self.executor.facts().mail.lock());
    }
}

impl ConnectionLimit {
    fn new() -> Self {
        Self {
            permits: Semaphore::new(CONNECTIONS_MAX),
            state: Mutex::new(LimitState {
                connections: CONNECTIONS_MAX,
                consecutive_deliveries: 0,
            }),
        }
    }

    /// Ends an attempt. A temporary failure lowers the limit by one, and a series of deliveries raises it again.
    fn release(&self, permit: SemaphorePermit<'_>, outcome: &Result<bool, DeliveryFailure>) {
        let mut state = self.state.lock();
        match outcome {
            Err(DeliveryFailure::Temporary(_)) => {
                state.consecutive_deliveries = 0;
                if state.connections > 1 {
                    state.connections -= 1;
                    permit.forget();
                }
            }
            Ok(true) if state.connections < CONNECTIONS_MAX => {
                state.consecutive_deliveries += 1;
                if state.consecutive_deliveries == DELIVERIES_PER_STEP {
                    state.consecutive_deliveries = 0;
                    state.connections += 1;
                    self.permits.add_permits(1);
                }
            }
            Ok(_) | Err(DeliveryFailure::Permanent(_)) => {}
        }
    }
}

/// Returns between half of `pause` and all of it, so that mails that failed together are not retried together.
fn with_jitter(pause: Duration) -> Duration {
    let share = f64::from(getrandom::u32().unwrap_or_default()) / f64::from(u32::MAX);
    pause.mul_f64(1.0 - share / 2.0)
}
