//! Writes the audit record for a write inside `EXECUTE AS USER`.
//!
//! Committing the record first would cost each such write a second fsync. A single node instead queues the record
//! directly before the write, so the two usually share a commit. The write is never committed without its record, and no
//! response is sent before the record is committed.

use kalam_engine::Engine;
use kalam_model::AuditRecord;
use parking_lot::Mutex;

use crate::error::Error;

/// An audit record that is written exactly once: with the statement's first command, or before its response.
pub(crate) struct PendingAudit(Mutex<Option<AuditRecord>>);

impl PendingAudit {
    pub fn new(record: AuditRecord) -> Self {
        Self(Mutex::new(Some(record)))
    }

    /// Writes the record, unless it was already written.
    pub async fn write(&self, engine: &Engine) -> Result<(), Error> {
        let record = self.0.lock().take();
        match record {
            Some(record) => Ok(engine.audit(record).await?),
            None => Ok(()),
        }
    }

    /// Runs `write` with the record queued ahead of it.
    pub async fn before<T>(
        &self,
        engine: &Engine,
        write: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if engine.cluster().is_some() {
            // In a cluster, a queued command can time out while a later one is still applied.
            self.write(engine).await?;
            return write.await;
        }
        let (audited, written) = futures::future::join(self.write(engine), write).await;
        audited.and(written)
    }
}
