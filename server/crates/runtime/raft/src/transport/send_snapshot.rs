//! Streams a snapshot from the leader to a member whose next entries are no longer in the log.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kalam_model::RaftGroup;
use kalam_store::Snapshot;
use kalam_store::replicated_keys::Parts;
use parking_lot::Mutex;

use super::connection::Connection;
use super::messages::{Purpose, Response, SnapshotHeader};
use super::peers::{Peer, Peers};
use crate::environment::{Environment, timeout};
use crate::records::{AppliedState, VoteRecord};
use crate::state_machine::SnapshotData;
use crate::types::Vote;

/// How long a transfer may make no progress. The receiver has this long per part to install the snapshot.
pub(crate) const SNAPSHOT_PART_WAIT_MAX: Duration = Duration::from_secs(10);

/// The snapshots that this node sends and receives.
#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    /// The last index of each snapshot that is being sent. Its receiver needs the entries after it.
    sending: Mutex<Vec<u64>>,
    pub sent: AtomicU64,
    pub installed: AtomicU64,
    /// Held while a snapshot is received, because only one can be staged.
    pub receiving: tokio::sync::Mutex<()>,
}

/// A guard that lists a snapshot as being sent.
struct Sending<'a>(&'a SnapshotTransfers, u64);

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        let mut sending = self.0.sending.lock();
        if let Some(position) = sending.iter().position(|index| *index == self.1) {
            sending.swap_remove(position);
        }
    }
}

impl SnapshotTransfers {
    /// Returns the index after which entries must be kept for the receivers of snapshots.
    pub fn oldest_sending(&self) -> Option<u64> {
        self.sending.lock().iter().min().copied()
    }

    /// Sends a snapshot, and returns the receiver's vote once it has installed the snapshot.
    pub async fn send<E: Environment>(
        &self,
        peers: &Peers<E>,
        peer: &Peer,
        vote: Vote,
        snapshot: SnapshotData,
    ) -> io::Result<Vote> {
        let SnapshotData::Pinned(snapshot) = snapshot else {
            return Err(io::Error::other("only a pinned snapshot can be sent"));
        };
        let group = peers.group;
        let state = AppliedState::read(&snapshot, group)?;
        let index = state.last.map_or(0, |last| last.index);
        self.sending.lock().push(index);
        let _sending = Sending(self, index);
        let mut connection = peers.connect(peer, Purpose::Snapshot, None).await?;
        tracing::info!(
            node = peer.member.0,
            group = group.0,
            index,
            "sending a snapshot"
        );
        connection
            .send(&SnapshotHeader {
                vote: vote.into(),
                state,
            })
            .await?;
        let count = send_parts(&*peers.links.environment, &mut connection, snapshot, group).await?;
        let response = timeout::<E, _>(
            SNAPSHOT_PART_WAIT_MAX * count,
            connection.receive::<Response<VoteRecord>>(),
        );
        let vote = response
            .await
            .ok_or(io::ErrorKind::TimedOut)??
            .map_err(io::Error::other)?;
        self.sent.fetch_add(1, Ordering::Relaxed);
        Ok(vote.into())
    }
}

/// Sends the parts of a group's snapshot, and returns their number.
pub(crate) async fn send_parts<E: Environment>(
    environment: &E,
    connection: &mut Connection<E::Stream>,
    snapshot: Snapshot,
    group: RaftGroup,
) -> io::Result<u32> {
    let find_keys = move || Parts::new(snapshot, group).map_err(io::Error::other);
    let (mut parts, mut count) = (environment.run_blocking(find_keys).await?, 0);
    loop {
        let read = move || Ok((parts.next().transpose().map_err(io::Error::other)?, parts));
        let (part, rest) = environment.run_blocking(read).await?;
        let part = part.map(Bytes::from);
        connection
            .send_unless_stalled::<E>(&part, SNAPSHOT_PART_WAIT_MAX)
            .await?;
        // A part with one large value counts as several, because it may still be in the network's buffers.
        let megabytes = part.as_ref().map_or(0, |part| part.len() >> 20);
        (parts, count) = (rest, count + megabytes.max(1) as u32);
        if part.is_none() {
            return Ok(count);
        }
    }
}
