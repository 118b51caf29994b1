//! The [`Environment`] of a simulated process, and the bugs that are injected through its disk.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::ready;

use kalam_model::{RaftGroup, Timestamp};
use kalam_raft::{Environment, InjectedBug, Proposal};
use kalam_store::raft_records::RaftKey;
use kalam_store::{Batch, Family, RawWrite};

use super::network::Stream;
use super::runtime::{Process, ProcessRuntime, Sleep, Status, sleep};
use super::world::{Host, World, host_at};
use super::{Bug, random, report};

openraft::declare_raft_types!(
    /// The openraft types of a simulated process.
    pub SimulatedTypes: D = Proposal, R = (), AsyncRuntime = ProcessRuntime
);

/// The surroundings of one process.
pub struct SimulatedEnvironment {
    pub world: Arc<World>,
    pub process: Process,
    /// The server's time minus the host's. A jump shows until the clock is set, so that the other code meets jumps too.
    pub correction_micros: AtomicI64,
}

impl SimulatedEnvironment {
    fn host(&self) -> &Host {
        &self.world.hosts[self.process.host]
    }

    /// Commits the writes as the injected bug, if any, would.
    fn write(&self, mut writes: Vec<RawWrite>) {
        let disk = &self.host().disk;
        let mut remove = |key| Vec::from_iter(writes.extract_if(.., |write| puts(write, key)));
        match self.world.bug {
            Some(Bug::VoteNotWritten) => drop(remove(RaftKey::Vote)),
            Some(Bug::InstallMarkerNotWritten) => drop(remove(RaftKey::Installing)),
            Some(Bug::PositionInSeparateCommit) => {
                let position = remove(RaftKey::Applied);
                disk.commit(std::mem::replace(&mut writes, position));
            }
            Some(Bug::PublishBeforeCommit)
                if writes.iter().any(|write| write.family == Family::Rows) =>
            {
                let store = disk.store.clone();
                store.freeze();
                self.spawn(async move {
                    sleep(random::duration(5)).await;
                    store.unfreeze();
                });
            }
            _ => {}
        }
        disk.commit(writes);
    }

    /// Fails if the process has crashed while its current task was running.
    fn check_alive(&self) -> io::Result<()> {
        match self.process.status() {
            Status::Killed => Err(io::Error::other("the process has crashed")),
            Status::Running | Status::Paused => Ok(()),
        }
    }
}

fn puts(write: &RawWrite, key: RaftKey) -> bool {
    write.family == Family::Raft
        && write.value.is_some()
        && write.key[2..] == key.of(RaftGroup::MAIN).encode()[2..]
}

impl Environment for SimulatedEnvironment {
    type Types = SimulatedTypes;
    type Stream = Stream;

    async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.world
            .network
            .connect(self.process.host, host_at(address))
            .await
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.system_time().0 + self.correction_micros.load(Ordering::Relaxed))
    }

    fn system_time(&self) -> Timestamp {
        self.host().clock()
    }

    fn set_time(&self, time: Timestamp) {
        self.correction_micros
            .store(time.0 - self.system_time().0, Ordering::Relaxed);
    }

    fn random(&self) -> io::Result<u64> {
        Ok(random::next())
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.process.spawn(task);
    }

    /// Delays every wake-up of the task, as an operating system delays a thread.
    fn spawn_worker(
        &self,
        _: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        let (mut task, mut delay) = (Box::pin(task), None::<Sleep>);
        self.spawn(poll_fn(move |context| {
            ready!(Pin::new(delay.get_or_insert_with(|| sleep(random::latency(1)))).poll(context));
            delay = None;
            task.as_mut().poll(context)
        }));
        Ok(())
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        sleep(random::latency(2)).await;
        let output = work();
        sleep(random::latency(2)).await;
        output
    }

    fn commit(&self, batch: Batch) -> io::Result<()> {
        self.check_alive()?;
        let (host, writes) = (self.process.host, batch.into_raw_writes().unwrap());
        let has = |key| writes.iter().any(|write| puts(write, key));
        let (is_applied, begins_snapshot) = (has(RaftKey::Applied), has(RaftKey::SnapshotPart(0)));
        if has(RaftKey::Installing) && self.host().disk.has(RaftKey::Applied) {
            report::count("snapshot replaced a node's data");
        }
        if has(RaftKey::Generation) && !has(RaftKey::Unerased) {
            report::count("group moved to a node");
        }
        // A founder that loses this commit before its fsync forms another cluster, so it is compared after the fsync.
        let forms_cluster =
            is_applied && has(RaftKey::Vote) && !self.host().disk.has(RaftKey::Applied);
        self.write(writes);
        if is_applied && !forms_cluster {
            self.world.check_replica(host);
        }
        if begins_snapshot && random::one_in(2) {
            // Staging, the marker, the deletion, the part, the file work and the applied position each take a commit.
            self.world.crash_after_commits(host, random::below(7));
        }
        self.world.crash_if_due(host);
        self.check_alive()
    }

    async fn commit_synced(&self, batch: Batch) -> io::Result<()> {
        self.commit(batch)?;
        let (world, host) = (Arc::clone(&self.world), self.process.host);
        let commit = world.hosts[host].disk.last_commit();
        let fsync = async move {
            sleep(world.hosts[host].fsync_latency()).await;
            world.hosts[host].disk.sync_up_to(commit);
        };
        if self.world.bug == Some(Bug::CallbackBeforeFsync) {
            self.spawn(async move {
                sleep(random::duration(500)).await;
                fsync.await;
            });
        } else {
            fsync.await;
        }
        Ok(())
    }

    fn shut_down(&self) {
        self.process.set_status(Status::Killed);
    }

    fn injects(&self, bug: InjectedBug) -> bool {
        self.world.bug == Some(Bug::InApply(bug))
    }
}
