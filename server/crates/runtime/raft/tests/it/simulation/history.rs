//! The record of what clients and replicas have observed, against which later observations are checked.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::{MemberId, RaftGroup, SeqId, UserId};
use kalam_store::Store;

use super::report::{self, check};
use super::tables;

/// The observations of one run.
#[derive(Default)]
pub struct History {
    /// The outcome of each write to the journal. The index is the row's id.
    pub journal: Vec<Outcome>,
    /// The highest seq that any client has written or read.
    pub last_seen: SeqId,
    /// The highest acknowledged seq of each of [`tables::USER_PER_GROUP`].
    pub last_rows: BTreeMap<UserId, SeqId>,
    /// The sessions whose revocation was acknowledged, oldest first.
    pub revoked_sessions: Vec<String>,
    /// The name of each segment file, with each member that has stored it.
    pub files: BTreeSet<(SeqId, MemberId)>,
    /// The first host that has reached each applied index, and the checksum of its replicated keys.
    pub replicas: BTreeMap<(RaftGroup, u64), (usize, u64)>,
}

/// The response to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged(SeqId),
    NotSent,
    Unknown,
}

impl History {
    pub fn check_replica(&mut self, host: usize, index: (RaftGroup, u64), checksum: u64) {
        let (first, expected) = *self.replicas.entry(index).or_insert((host, checksum));
        check!(
            EqualReplicas,
            checksum == expected,
            "host{host} differs from host{first} at {index:?}"
        );
    }

    /// Checks the database of a node that has caught up at the end of the run.
    pub fn check_database(&self, store: &Store, voters: &BTreeSet<MemberId>) {
        let mut rows = tables::journal(store);
        let mut written = Vec::from_iter(rows.values().flatten().copied());
        written.sort();
        let published = tables::journal_messages(&store.snapshot());
        check!(
            AtMostOnce,
            published == written,
            "the rows {written:?} have the messages {published:?}"
        );
        for (id, outcome) in (0..).zip(&self.journal) {
            let seqs = rows.remove(&id).unwrap_or_default();
            let allowed = usize::from(*outcome != Outcome::NotSent);
            check!(
                AtMostOnce,
                seqs.len() <= allowed,
                "write {id} was {outcome:?} and has the rows {seqs:?}"
            );
            match outcome {
                Outcome::Acknowledged(seq) => {
                    check!(
                        Durability,
                        seqs.contains(seq),
                        "write {id} at {seq} is missing"
                    );
                }
                Outcome::NotSent => report::count("write that was not sent"),
                Outcome::Unknown => report::count("unanswered write"),
            }
        }
        for segment in tables::segments(&store.snapshot()) {
            let name = segment.name;
            let copies = voters
                .iter()
                .filter(|voter| self.files.contains(&(name, **voter)))
                .count();
            check!(
                Durability,
                copies > voters.len() / 2,
                "{copies} of the voters {voters:?} have segment {name}"
            );
        }
    }
}
