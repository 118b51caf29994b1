//! Calls that use the leader's in-memory state of sockets and leases, which is valid for only one term.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ErrorCode, MemberId};
use kalam_state::Error;
use kalam_state::cluster::{Call, Cluster, Leader, Target};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::engine::Engine;

/// How long a system table waits for the leader.
const STATUS_WAIT_MAX: Duration = Duration::from_secs(3);

/// The reason why the leader did not complete an operation.
#[derive(Serialize, Deserialize)]
pub(crate) enum LeaderError {
    /// The node does not lead any more.
    NotLeader,
    Failed {
        code: ErrorCode,
        message: String,
    },
}

impl Engine {
    /// Registers a handler that runs only while this node leads, and is cancelled when the term ends.
    pub(crate) fn serve_as_leader<C, T, F>(
        self: &Arc<Self>,
        handler: fn(Arc<Self>, MemberId, C) -> F,
    ) where
        C: Call<Response = Result<T, LeaderError>>,
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let Some(cluster) = self.cluster() else {
            return;
        };
        let engine = Arc::clone(self);
        cluster.serve(Handle::current(), move |member, call: C| {
            let engine = Arc::clone(&engine);
            async move {
                let cluster = engine.cluster().ok_or(LeaderError::NotLeader)?;
                let leader = engine.adopt_socket_term().ok_or(LeaderError::NotLeader)?;
                tokio::select! {
                    biased;
                    () = cluster.leader_changed(Some(leader)) => Err(LeaderError::NotLeader),
                    outcome = handler(Arc::clone(&engine), member, call) => outcome.map_err(LeaderError::from),
                }
            }
        });
    }

    /// Calls the leader on behalf of a system table. Returns `None` if it does not respond in time. Blocks.
    pub(crate) fn ask_leader_for_status<C, T>(&self, cluster: &dyn Cluster, call: &C) -> Option<T>
    where
        C: Call<Response = Result<T, LeaderError>>,
    {
        let _timers = self.sockets.runtime.get()?.enter();
        kalam_segment::block_on(call_leader(cluster, call, Instant::now() + STATUS_WAIT_MAX)).ok()
    }

    /// Discards the sockets and leases of an earlier term. Returns this node as the leader, or `None` if it does not
    /// lead a cluster.
    pub(crate) fn adopt_socket_term(&self) -> Option<Leader> {
        let reported = &self.sockets.reported;
        reported.adopt_term(self.cluster()?, &self.state.consumers)
    }
}

/// Calls a handler that [`Engine::serve_as_leader`] has registered. The deadline ends a call from a node that is cut
/// off, which hears of no new leader.
pub(crate) async fn call_leader<C, T>(
    cluster: &dyn Cluster,
    call: &C,
    deadline: Instant,
) -> Result<T, Error>
where
    C: Call<Response = Result<T, LeaderError>>,
{
    let response = timeout_at(deadline, cluster.call(Target::Leader, call)).await;
    let response: Result<T, LeaderError> = response.map_err(|_| Error::OutcomeUnknown)??;
    response.map_err(|error| match error {
        LeaderError::NotLeader => Error::NotLeader,
        LeaderError::Failed { code, message } => Error::OnLeader { code, message },
    })
}

impl From<Error> for LeaderError {
    fn from(error: Error) -> Self {
        match error {
            Error::NotLeader | Error::ShuttingDown => Self::NotLeader,
            other => Self::Failed {
                code: other.code(),
                message: other.to_string(),
            },
        }
    }
}
