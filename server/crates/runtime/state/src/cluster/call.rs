//! Remote procedure calls between the members of a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_model::{MemberId, RaftGroup, versioned_msgpack};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::{BoxFuture, Cluster};
use crate::error::Error;

/// A request that one member sends to another. Members can run different releases, so a new field needs a default.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The name that selects the handler. It must be unique, and must never change.
    const NAME: &'static str;

    type Response: Serialize + DeserializeOwned + Send + 'static;
}

/// The receiver of a call, which may be the calling node itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The current leader. The call fails with [`Error::NoLeader`] if it could not be delivered within five seconds,
    /// and with [`Error::OutcomeUnknown`] if the leader changes or the connection breaks after that.
    Leader,
    /// One member. The call fails with [`Error::MemberUnreachable`] if it could not be delivered, and with
    /// [`Error::OutcomeUnknown`] if the connection breaks after that.
    Member(MemberId),
    /// The leader of a group. It fails as `Leader` does, except that a call to a user group outlasts a change of the leader.
    LeaderOf(RaftGroup),
}

/// A function from the calling member and its encoded request to the encoded response, or to an error message.
pub type CallHandler =
    Arc<dyn Fn(MemberId, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

impl dyn Cluster + '_ {
    /// Returns all voters and learners, which may include this node.
    pub fn replicas(&self) -> BTreeSet<MemberId> {
        let status = self.status();
        &status.voters | &status.learners
    }

    /// Sends a request and waits for its response, with no time limit. Dropping the future cancels the handler.
    pub async fn call<C: Call>(&self, target: Target, request: &C) -> Result<C::Response, Error> {
        let request = versioned_msgpack::encode(request);
        let response = self.call_encoded(target, C::NAME, request).await?;
        versioned_msgpack::decode(&response).map_err(|error| Error::CallFailed {
            reason: error.to_string(),
        })
    }

    /// Handles every call of type `C` in a task on `runtime`. The handler is dropped when the engine closes.
    pub fn serve<C: Call, F>(
        &self,
        runtime: Handle,
        handler: impl Fn(MemberId, C) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = C::Response> + Send + 'static,
    {
        let handler = Arc::new(handler);
        let encoded_handler: CallHandler = Arc::new(move |caller, request| {
            let handler = Arc::clone(&handler);
            let handle = async move {
                let request =
                    versioned_msgpack::decode(&request).map_err(|error| error.to_string())?;
                Ok(versioned_msgpack::encode(&handler(caller, request).await))
            };
            // Dropping the set aborts its task.
            let mut task = JoinSet::new();
            task.spawn_on(handle, &runtime);
            Box::pin(async move {
                let joined = task.join_next().await.expect("the set has one task");
                joined.unwrap_or_else(|_| Err(format!("the handler of {} stopped", C::NAME)))
            })
        });
        self.serve_encoded(C::NAME, encoded_handler);
    }
}
