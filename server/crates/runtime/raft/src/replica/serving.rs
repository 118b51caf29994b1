//! Decides whether this node reads a user group from its own replica, or from another node (I22).

use std::sync::Arc;
use std::time::Duration;

use super::ReplicaState;
use super::propose::RETRY_PAUSE;
use crate::environment::{Environment, sleep};

/// The use that this node makes of its replica of a user group.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Serving {
    /// The replica lacks data, or has lost contact with its group.
    #[default]
    No,
    /// Reads still go to another node, but readers already catch up with the replica. Those that did not are covered by the
    /// read index that the replica applies in this state.
    Soon,
    Yes,
    /// The group has left this node.
    Never,
}

impl<E: Environment> ReplicaState<E> {
    /// Starts serving whenever the replica has caught up.
    pub(super) async fn serve_when_current(self: Arc<Self>) {
        self.applied.wait_until(Option::is_some).await;
        loop {
            self.serving
                .wait_until(|serving| *serving == Serving::No)
                .await;
            for next in [Serving::Soon, Serving::Yes] {
                if self.catch_up(Duration::ZERO).await.is_err() {
                    self.set_serving(Serving::No);
                    sleep::<E>(RETRY_PAUSE).await;
                    break;
                }
                self.set_serving(next);
            }
        }
    }

    pub(super) fn set_serving(&self, next: Serving) {
        let (previous, layout) = (self.serving.get(), self.layout());
        if previous == Serving::Never {
            return;
        }
        // This comes first, so that no reader skips catching up and then reads the replica.
        self.store
            .set_remote(layout, self.group, next != Serving::Yes);
        self.serving.set(next);
        if previous == Serving::Yes {
            self.live.ask_group_to_reconnect(
                layout,
                self.group,
                "the user's rows are now on other nodes",
            );
        }
        if previous == Serving::Yes || next == Serving::Yes {
            self.live.leadership_changed();
        }
    }

    /// Returns the future's output, or `None` once readers need not wait for this replica.
    pub(super) async fn while_serving<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            _ = self.serving.wait_until(|serving| matches!(serving, Serving::No | Serving::Never)) => None,
            output = future => Some(output),
        }
    }
}
