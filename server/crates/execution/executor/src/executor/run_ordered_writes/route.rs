//! Sends a batch to the leader of its user's group, as `route_request` does with a request. The first write decides.

use std::net::IpAddr;

use kalam_engine::cluster::{Call, PERMISSIONS_AGE_MAX, Target};
use kalam_model::{Caller, RaftGroup, ServerError};
use kalam_query::request::forwarded_call::ForwardedResponse;
use kalam_query::request::request_settings::RequestSettings;
use kalam_query::request::statement_env::RequestMeta;
use kalam_query::request::write_batch::{BatchOutcome, WriteBatch};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::Executor;

/// A batch that its first node has authenticated.
#[derive(Serialize, Deserialize)]
struct RoutedBatch {
    caller: Caller,
    batch: WriteBatch,
    x_request_id: Option<String>,
    client_ip: Option<IpAddr>,
    settings: RequestSettings,
}

impl Call for RoutedBatch {
    const NAME: &'static str = "run_writes";
    type Response = Result<BatchOutcome<ForwardedResponse>, ServerError>;
}

impl Executor {
    /// Starts to accept the batches of other nodes, if this node is a cluster member.
    pub(crate) fn serve_routed_writes(&self) {
        let Some(cluster) = self.state.engine.cluster() else {
            return;
        };
        let executor = self.clone();
        cluster.serve(Handle::current(), move |_, routed: RoutedBatch| {
            let executor = executor.clone();
            async move { Box::pin(executor.run_routed_writes(&routed)).await }
        });
    }

    /// Returns `None` if the batch should run here.
    pub(super) async fn run_writes_elsewhere(
        &self,
        caller: &Caller,
        batch: &WriteBatch,
        meta: RequestMeta<'_>,
    ) -> Option<Result<BatchOutcome, Error>> {
        let first = &batch.writes.first()?.request;
        let route = self.route_of(caller, first, meta).await.ok()??;
        let routed = RoutedBatch {
            caller: caller.clone(),
            batch: batch.clone(),
            x_request_id: meta.x_request_id.map(str::to_owned),
            client_ip: meta.client_ip,
            settings: meta.settings,
        };
        Some(self.send_writes(route.group, &routed).await)
    }

    async fn send_writes(
        &self,
        group: RaftGroup,
        routed: &RoutedBatch,
    ) -> Result<BatchOutcome, Error> {
        let cluster = self.state.engine.cluster().ok_or(Error::SingleNode)?;
        let response = cluster.call(Target::LeaderOf(group), routed).await?;
        let outcome = response.map_err(|error| Error::Forwarded(Box::new(error)))?;
        outcome.try_map(|results| {
            let mut results = results.decode()?;
            for result in &mut results {
                result::reserve_unsent(result, &self.state.unsent);
            }
            Ok(results)
        })
    }

    async fn run_routed_writes(&self, routed: &RoutedBatch) -> <RoutedBatch as Call>::Response {
        // A plain INSERT relies on the catalog being as recent as authentication needs it.
        let caught_up = self.state.engine.catch_up(PERMISSIONS_AGE_MAX).await;
        caught_up.map_err(|error| Error::from(error).to_server_error())?;
        let meta = RequestMeta {
            x_request_id: routed.x_request_id.as_deref(),
            client_ip: routed.client_ip,
            settings: routed.settings,
            ..RequestMeta::default()
        };
        let outcome = self.run_writes(&routed.caller, &routed.batch, meta).await?;
        outcome.try_map(|results| Ok(ForwardedResponse::encode(Ok(results))))
    }
}
