//! The migration lock: a lease in one row, which expires by the server's clock if its runner is killed or suspended.
//!
//! A runner starts each request with the *fence*, a statement that fails once another runner has the lock. The server
//! stops a request at its first failure, so a runner that wakes up after its lease has been taken over runs nothing.

use std::convert::Infallible;
use std::time::Duration;

use super::history::History;
use crate::error::Error;

const EXPIRY: &str = "NOW() + INTERVAL '10 seconds'";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);

/// One runner's handle on the lock.
pub struct Lock<'a> {
    history: &'a History<'a>,
    /// The id of this runner, which consists of digits, letters and a hyphen.
    pub runner: String,
}

impl<'a> Lock<'a> {
    pub fn new(history: &'a History<'a>) -> Result<Self, Error> {
        let random = getrandom::u64().map_err(kalam_link::Error::Random)?;
        let runner = format!("{}-{random:016x}", std::process::id());
        Ok(Self { history, runner })
    }

    /// Takes the lock unless another runner holds it.
    pub async fn try_acquire(&self) -> Result<bool, Error> {
        let (namespace, runner) = (&self.history.namespace, &self.runner);
        let sql = format!(
            "INSERT INTO {namespace}.lock VALUES (1, '', NOW()) ON CONFLICT DO NOTHING;
             UPDATE {namespace}.lock SET runner = '{runner}', expires_at = {EXPIRY}
             WHERE id = 1 AND (runner IN ('', '{runner}') OR expires_at < NOW())"
        );
        let response = self.history.client.query(sql, &[]).await?;
        Ok(response.results.last().is_some_and(|one| one.row_count > 0))
    }

    /// Returns a one-line statement that renews the lease, or else violates the NOT NULL constraint of `runner`.
    pub fn fence(&self) -> String {
        let (namespace, runner) = (&self.history.namespace, &self.runner);
        format!(
            "UPDATE {namespace}.lock SET runner = CASE WHEN runner = '{runner}' THEN runner END, \
             expires_at = {EXPIRY} WHERE id = 1"
        )
    }

    /// Renews the lease whenever this runner holds it. Failures are ignored, because the next fence detects their effect.
    pub async fn keep_renewed(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let _ = self.history.client.query(self.fence(), &[]).await;
        }
    }

    /// Releases the lock if this runner holds it. After a failure, the lease expires instead.
    pub async fn release(&self) {
        let (namespace, runner) = (&self.history.namespace, &self.runner);
        let sql =
            format!("UPDATE {namespace}.lock SET runner = '' WHERE id = 1 AND runner = '{runner}'");
        let _ = self.history.client.query(sql, &[]).await;
    }
}
