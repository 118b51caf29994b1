//! A model of the flush job, whose files are only names. It uses the leader's proposals and the calls between members.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use kalam_model::{
    ApplyResult, Command, MemberId, PendingSegment, RaftGroup, Segment, SeqId, SeqRange,
    SliceDirectory, StorageLocation, versioned_msgpack,
};
use kalam_state::cluster::{
    BoxFuture, Call as _, EraseGroups, JobResult, PrepareVoters, Target, Term,
};

use super::report::{self, check};
use super::runtime::sleep;
use super::world::{Node, World};
use super::{Bug, random, tables};

const COPY_FILES: &str = "copy_files";

type Handling = BoxFuture<'static, Result<Vec<u8>, String>>;

/// The cold tier of one node.
struct ColdTier {
    world: Arc<World>,
    node: Node,
    /// Held during a flush and while new voters are prepared, because one thread does both.
    turn: tokio::sync::Mutex<()>,
}

/// Serves the cold tier's calls on the node, and flushes whenever the node leads, until the faults have ended.
pub fn start(world: &Arc<World>, node: &Node) {
    let tier = Arc::new(ColdTier {
        world: Arc::clone(world),
        node: node.clone(),
        turn: tokio::sync::Mutex::new(()),
    });
    let (world, member) = (Arc::clone(world), node.cluster().member());
    let store_files = move |_: MemberId, request: Vec<u8>| -> Handling {
        let names: Vec<SeqId> = versioned_msgpack::decode(&request).unwrap();
        world
            .history
            .lock()
            .files
            .extend(names.into_iter().map(|name| (name, member)));
        Box::pin(async { Ok(Vec::new()) })
    };
    node.cluster()
        .serve_encoded(COPY_FILES, Arc::new(store_files));
    let preparing = Arc::clone(&tier);
    let prepare_voters = move |_: MemberId, request: Vec<u8>| -> Handling {
        let PrepareVoters { group, voters } = versioned_msgpack::decode(&request).unwrap();
        let tier = Arc::clone(&preparing);
        Box::pin(async move {
            let response = tier
                .prepare_voters(group, &voters)
                .await
                .ok_or("not prepared");
            Ok(versioned_msgpack::encode(&response))
        })
    };
    node.cluster()
        .serve_encoded(PrepareVoters::NAME, Arc::new(prepare_voters));
    let erase = |_: MemberId, _: Vec<u8>| -> Handling {
        report::count("replica deleted");
        Box::pin(async { Ok(versioned_msgpack::encode(&Ok::<(), String>(()))) })
    };
    node.cluster()
        .serve_encoded(EraseGroups::NAME, Arc::new(erase));
    node.process.spawn(async move {
        while tier.world.faults_end.lock().is_some() {
            sleep(random::duration(1_500)).await;
            tier.flush().await;
        }
    });
}

impl ColdTier {
    async fn flush(&self) -> Option<()> {
        let _turn = self.turn.lock().await;
        let term = self.leading_term()?;
        let (ApplyResult::Begun(pending), snapshot) =
            self.propose(term, begin_segment(&self.node)).await?
        else {
            return None;
        };
        let (name, pinned) = (pending.name, tables::last_seq(&snapshot.unwrap()));
        check!(
            Durability,
            pinned == name,
            "segment {name} is written from the rows at {pinned}"
        );
        let voter_sets = match self.world.bug {
            Some(Bug::SegmentWithOneCopy) => vec![BTreeSet::from([self.node.cluster().member()])],
            _ => self.node.cluster().voter_sets(term.0),
        };
        for voters in &voter_sets {
            self.copy_to_majority(voters, vec![name]).await?;
        }
        if self.propose(term, add_segment(pending)).await?.0 == ApplyResult::Done {
            report::count("segment added");
        }
        Some(())
    }

    /// Returns the user's group and its term, if this node leads it.
    fn leading_term(&self) -> Option<(RaftGroup, Term)> {
        self.node
            .cluster()
            .leading_terms()
            .remove_entry(&tables::group(&self.node.store.snapshot()))
    }

    async fn prepare_voters(&self, group: RaftGroup, voters: &BTreeSet<MemberId>) -> Option<()> {
        let _turn = self.turn.lock().await;
        if group != tables::group(&self.node.store.snapshot()) {
            return Some(());
        }
        let (table, scope) = (tables::ARCHIVE, tables::scope());
        let term = self.leading_term()?;
        self.propose(term, Command::AbandonSegment { table, scope })
            .await?;
        let segments = tables::segments(&self.node.store.snapshot());
        let names = Vec::from_iter(segments.iter().map(|segment| segment.name));
        self.copy_to_majority(voters, names).await
    }

    async fn propose(
        &self,
        (group, term): (RaftGroup, Term),
        command: Command,
    ) -> Option<JobResult> {
        let proposing = self.node.cluster().propose_in(group, term, vec![command]);
        proposing.await.ok()?.pop()
    }

    async fn copy_to_majority(&self, voters: &BTreeSet<MemberId>, names: Vec<SeqId>) -> Option<()> {
        let (cluster, request) = (self.node.cluster(), versioned_msgpack::encode(&names));
        let copy_to = |voter: MemberId| {
            cluster.call_encoded(Target::Member(voter), COPY_FILES, request.clone())
        };
        let calls = Vec::from_iter(voters.iter().copied().map(copy_to));
        let copies = join_all(calls).await.iter().flatten().count();
        (copies > voters.len() / 2).then_some(())
    }
}

fn begin_segment(node: &Node) -> Command {
    let (table, scope, snapshot) = (tables::ARCHIVE, tables::scope(), node.store.snapshot());
    let last = tables::segments(&snapshot).pop();
    let first = last.map_or(SeqId::ZERO, |segment| SeqId(segment.seqs.last.0 + 1));
    let place = StorageLocation {
        storage: "local".to_owned(),
        folder: "archive".to_owned(),
    };
    Command::BeginSegment {
        folder: SliceDirectory {
            table,
            scope,
            place,
        },
        seqs: SeqRange::new(first, tables::last_seq(&snapshot)),
    }
}

fn add_segment(begun: PendingSegment) -> Command {
    let segment = Segment {
        name: begun.name,
        place: begun.folder.place.clone(),
        seqs: begun.seqs,
        rows: 1,
        bytes: 0,
        tail_bytes: 0,
        tail_crc: 0,
        schema_version: 1,
        written_at: tables::START,
        columns: Vec::new(),
    };
    let segment = Some(Box::new(segment));
    Command::AddSegment {
        begun,
        segment,
        row_sizes: Vec::new(),
    }
}
