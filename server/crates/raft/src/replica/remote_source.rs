//! Connects the store's remote reads to the leaders of the user groups. Each pinned snapshot has a connection and a task.

use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock, Weak};

use futures::StreamExt as _;
use futures::channel::mpsc;
use kalam_model::RaftGroup;
use kalam_store::raft_records::RaftKey;
use kalam_store::remote::{Page, RemoteRead, RemoteSnapshot, RemoteSource};
use kalam_store::{Store, raft_groups};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::ReplicaState;
use crate::environment::Environment;
use crate::error::Error;
use crate::transport::messages::GroupRequest;

const DISCONNECTED: &str = "the connection to that node has closed";

/// The channel on which a blocked thread receives a response.
type Reply<T> = SyncSender<Result<T, String>>;

/// The store's access to the other nodes. The replica owns the store, so the reference is weak.
pub(super) struct RemoteReplicas<E: Environment>(OnceLock<Weak<ReplicaState<E>>>);

impl<E: Environment> RemoteReplicas<E> {
    /// Makes the store read the groups that it lacks through a new source. Call it before anything is applied.
    pub fn attach(store: &Store) -> Result<Arc<Self>, Error> {
        let (source, snapshot) = (Arc::new(Self(OnceLock::new())), store.snapshot());
        store.set_remote_source(source.clone());
        let layout = raft_groups::layout(&snapshot)?;
        for group in layout.user_groups() {
            store.set_remote(
                layout,
                group,
                RaftKey::Applied.of(group).get(&snapshot)?.is_none(),
            );
        }
        Ok(source)
    }

    pub fn connect(&self, main: &Arc<ReplicaState<E>>) {
        self.0.get_or_init(|| Arc::downgrade(main));
    }
}

impl<E: Environment> RemoteSource for RemoteReplicas<E> {
    fn pin(&self, group: RaftGroup, definitions: u64) -> Result<(RemoteSnapshot, u64), String> {
        let main = self.0.get().and_then(Weak::upgrade).ok_or(DISCONNECTED)?;
        // Each clone of the sender has a slot of its own, so the queue holds one read per blocked thread.
        let ((reads, queue), (reply, pinned)) = (mpsc::channel(0), sync_channel(1));
        main.spawn(|main| async move {
            drop(main.read_remotely(group, definitions, reply, queue).await)
        });
        let read = move |request: RemoteRead| {
            let (reply, page) = sync_channel(1);
            reads
                .clone()
                .try_send((request, reply))
                .map_err(|_| DISCONNECTED)?;
            wait_for(&page)
        };
        Ok((Box::new(read), wait_for(&pinned)?))
    }
}

/// Blocks until a response arrives. An async worker thread first passes its other tasks to another thread.
fn wait_for<T>(response: &Receiver<Result<T, String>>) -> Result<T, String> {
    let receive = || response.recv().map_err(|_| DISCONNECTED)?;
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(receive),
        _ => receive(),
    }
}

impl<E: Environment> ReplicaState<E> {
    /// Pins a snapshot, and sends the queued reads until their queue is closed.
    async fn read_remotely(
        &self,
        group: RaftGroup,
        definitions: u64,
        reply: Reply<u64>,
        mut queue: mpsc::Receiver<(RemoteRead, Reply<Page>)>,
    ) -> io::Result<()> {
        let Ok((received, peer, mut connection)) = self
            .open_exchange(group, GroupRequest::Pin { definitions })
            .await
        else {
            return reply
                .send(Err(format!("Raft group {} has no leader", group.0)))
                .map_err(io::Error::other);
        };
        let _ = reply.send(Ok(received));
        while let Some((request, reply)) = queue.next().await {
            let page = self
                .exchange(&peer, &mut connection, &Some(request))
                .await?;
            let _ = reply.send(page.map_err(|refusal| refusal.to_string()));
        }
        connection.send(&None::<RemoteRead>).await?;
        self.peers.put_back(&peer, connection);
        Ok(())
    }
}
