//! Connects the store's remote reads to the leaders of the user groups. Each pinned snapshot has a connection and a task.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use futures::channel::{mpsc, oneshot};
use futures::{FutureExt as _, StreamExt as _};
use kalam_model::RaftGroup;
use kalam_store::raft_records::RaftKey;
use kalam_store::remote::{Page, RemoteRead, RemoteResponse, RemoteSnapshot, RemoteSource};
use kalam_store::{Store, raft_groups};

use super::ReplicaState;
use crate::environment::Environment;
use crate::error::Error;
use crate::transport::messages::{GroupRequest, TrafficClass};

const DISCONNECTED: &str = "the connection to that node has closed";

/// The channel on which a reader receives a response.
type Reply<T> = oneshot::Sender<Result<T, String>>;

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
    fn pin(&self, group: RaftGroup, definitions: u64) -> RemoteResponse<(RemoteSnapshot, u64)> {
        // Each clone of the sender has a slot of its own, so the queue holds one read per waiting reader.
        let ((reads, queue), (reply, pinned)) = (mpsc::channel(0), oneshot::channel());
        if let Some(main) = self.0.get().and_then(Weak::upgrade) {
            main.spawn(|main| async move {
                drop(main.read_remotely(group, definitions, reply, queue).await)
            });
        }
        let read: RemoteSnapshot = Box::new(move |request| {
            let (reply, page) = oneshot::channel();
            // A closed queue drops the reply, which the reader notices.
            let _ = reads.clone().try_send((request, reply));
            receive(page).boxed()
        });
        async move { Ok((read, receive(pinned).await?)) }.boxed()
    }
}

async fn receive<T>(response: oneshot::Receiver<Result<T, String>>) -> Result<T, String> {
    response.await.map_err(|_| DISCONNECTED)?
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
            let _ = reply.send(Err(format!("Raft group {} has no leader", group.0)));
            return Ok(());
        };
        let _ = reply.send(Ok(received));
        while let Some((request, reply)) = queue.next().await {
            let page = self
                .exchange(&peer, &mut connection, &Some(request))
                .await?;
            let _ = reply.send(page.map_err(|refusal| refusal.to_string()));
        }
        connection.send(&None::<RemoteRead>).await?;
        self.peers.put_back(&peer, TrafficClass::Data, connection);
        Ok(())
    }
}
