//! Reverts the first commands of a DDL statement that takes several commands, if the statement does not finish.

use futures::future::BoxFuture;
use kalam_engine::Engine;
use kalam_model::{Timestamp, WriteCommand};
use tokio::runtime::Handle;

/// The work that a statement must do unless it succeeds. Dropping a `Rollback` does that work in the background, because
/// a statement is dropped when its client disconnects.
#[derive(Default)]
pub(super) struct Rollback(Option<BoxFuture<'static, ()>>);

impl Rollback {
    /// Sets the work, in place of any earlier work.
    pub fn set(&mut self, revert: impl Future<Output = ()> + Send + 'static) {
        self.0 = Some(Box::pin(revert));
    }

    pub const fn is_set(&self) -> bool {
        self.0.is_some()
    }

    pub fn cancel(&mut self) {
        self.0 = None;
    }

    /// Does the work if the statement has failed, and discards it otherwise.
    pub async fn finish(mut self, has_failed: bool) {
        if has_failed && let Some(revert) = &mut self.0 {
            revert.await;
        }
        self.cancel();
    }
}

impl Drop for Rollback {
    fn drop(&mut self) {
        if let Some(revert) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(revert);
        }
    }
}

/// Waits until the commands that a dropped statement has left in the queue are applied.
pub(super) async fn wait_for_queued_commands(engine: &Engine) -> Result<(), kalam_engine::Error> {
    let barrier = WriteCommand {
        time: Timestamp::now(),
        ..WriteCommand::default()
    };
    engine.write(barrier).await.map(drop)
}
