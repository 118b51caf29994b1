//! The line of the audit log for a write inside `EXECUTE AS USER`.
//!
//! Written first, it would cost each such write a second wait for the disk. So it enters the queue directly before the
//! write, and the two mostly share a commit. No write is kept without its line, and no answer is given.

use kalam_engine::Engine;
use kalam_model::AuditRecord;
use parking_lot::Mutex;

use crate::error::Error;

/// A line that is written once: with the statement's first command, or before its answer.
pub(crate) struct DueAudit(Mutex<Option<AuditRecord>>);

impl DueAudit {
    pub fn new(record: AuditRecord) -> Self {
        Self(Mutex::new(Some(record)))
    }

    /// Writes the line, unless that was done.
    pub async fn write(&self, engine: &Engine) -> Result<(), Error> {
        let record = self.0.lock().take();
        match record {
            Some(record) => Ok(engine.audit(record).await?),
            None => Ok(()),
        }
    }

    /// Runs `write` with the line ahead of it in the queue.
    pub async fn before<T>(
        &self,
        engine: &Engine,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (audited, written) = futures::future::join(self.write(engine), write).await;
        audited.and(written)
    }
}
