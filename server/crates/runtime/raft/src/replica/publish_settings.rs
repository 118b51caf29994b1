//! Keeps this node's settings in its member record, where every leader finds them even while the node is down.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use kalam_model::MemberCommand;
use kalam_store::cluster_records::MEMBERS;

use super::ReplicaState;
use super::change_membership::CHECK_INTERVAL;
use crate::environment::{Environment, sleep};

impl<E: Environment> ReplicaState<E> {
    /// Runs on the main group's replica, until the record is up to date.
    pub(super) async fn publish_settings(self: Arc<Self>) {
        while let Err(error) = self.update_settings().await {
            tracing::debug!(%error, "recording the settings of this node will be retried");
            sleep::<E>(CHECK_INTERVAL).await;
        }
    }

    async fn update_settings(self: &Arc<Self>) -> io::Result<()> {
        self.catch_up(Duration::ZERO)
            .await
            .map_err(io::Error::other)?;
        let (id, settings) = (self.member, self.options.settings.clone());
        let record = MEMBERS
            .get(&self.store.snapshot(), &id)
            .map_err(io::Error::other)?;
        if record.is_some_and(|record| record.settings == settings) {
            return Ok(());
        }
        self.propose_member_command(MemberCommand::Configure { id, settings })
            .await
    }
}
