//! The faults of a run, and the operator's actions. Every fault ends by itself.

use std::sync::Arc;
use std::time::Duration;

use kalam_model::{ApplyResult, Command, GroupId, MemberCommand, MetaCommand, RaftGroup};
use kalam_store::raft_records::RaftKey;

use super::runtime::{self, Status, now, sleep};
use super::world::{Duty, HOSTS, Node, World};
use super::{random, report, tables};

/// A type of fault, or an action of the operator.
#[derive(Clone, Copy)]
pub enum Fault {
    Kill,
    PowerCut,
    PowerCutOfAll,
    CrashAfterCommit,
    Pause,
    Partition,
    /// A partition during which the other nodes purge their logs, so that it ends with a snapshot.
    PartitionWithPurge,
    /// A broken link between two hosts, which lasts long enough for them to use a proxy.
    CutLink,
    Delay,
    ConnectionReset,
    ClockJump,
    SlowDisk,
    Purge,
    LeadershipChange,
    MemberChange,
}

impl Fault {
    pub fn random() -> Self {
        let weights = [
            (Self::Kill, 2),
            (Self::PowerCut, 2),
            (Self::PowerCutOfAll, 1),
            (Self::CrashAfterCommit, 1),
            (Self::Pause, 2),
            (Self::Partition, 3),
            (Self::PartitionWithPurge, 2),
            (Self::CutLink, 1),
            (Self::Delay, 1),
            (Self::ConnectionReset, 1),
            (Self::ClockJump, 1),
            (Self::SlowDisk, 1),
            (Self::Purge, 2),
            (Self::LeadershipChange, 2),
            (Self::MemberChange, 3),
        ];
        random::pick(&weights.map(|(fault, weight)| vec![fault; weight]).concat()).unwrap()
    }
}

/// Every clock is ahead by up to this much. A rare jump of a day makes the log exceed its maximum age.
const SKEW_MS_MAX: u64 = 20_000;
pub const DAY_MS: u64 = 86_400_000;

/// The cause of a crash.
#[derive(Clone, Copy, Debug)]
enum Crash {
    Kill,
    PowerCut,
}

impl World {
    /// Starts a fault. Half of the faults hit the leader of the main group, or of the user's group.
    pub fn start_fault(self: &Arc<Self>, fault: Fault) {
        let is_main = random::one_in(2);
        let group = |node: &Node| {
            if is_main {
                RaftGroup::MAIN
            } else {
                tables::group(&node.store.snapshot())
            }
        };
        let leader = self
            .nodes()
            .into_iter()
            .find(|node| node.cluster().leading_terms().contains_key(&group(node)));
        let host = match &leader {
            Some(leader) if random::one_in(2) => leader.process.host,
            _ => random::pick(&self.hosts_with(Duty::Member)).unwrap(),
        };
        match fault {
            Fault::Kill => self.crash(host, Crash::Kill),
            Fault::PowerCut => self.crash(host, Crash::PowerCut),
            Fault::PowerCutOfAll => (0..HOSTS).for_each(|host| self.crash(host, Crash::PowerCut)),
            Fault::CrashAfterCommit => self.crash_after_commits(host, random::below(8)),
            Fault::Pause => self.pause(host),
            Fault::Partition => self.partition(host, self.fault_end()),
            Fault::PartitionWithPurge => {
                let (world, end) = (Arc::clone(self), self.fault_end());
                self.partition(host, end);
                runtime::spawn(async move {
                    sleep((end - now()) * 3 / 4).await;
                    world.purge_logs();
                });
            }
            Fault::CutLink => {
                let (other, end) = (
                    random::below(HOSTS as u64) as usize,
                    self.fault_end_within(8_000),
                );
                tracing::info!("cutting the link from host{host} to host{other} until {end:?}");
                self.network.block((host, other), end);
            }
            Fault::Delay => self.network.delay(random::duration(150), self.fault_end()),
            Fault::ConnectionReset => {
                tracing::info!("resetting the connections of host{host}");
                self.network.reset_connections(host);
            }
            Fault::ClockJump => {
                let offset_ms =
                    random::below(SKEW_MS_MAX) + if random::one_in(5) { DAY_MS } else { 0 };
                self.hosts[host].state.lock().clock_offset_ms = offset_ms;
            }
            Fault::SlowDisk => {
                let until = self.fault_end();
                tracing::info!("the disk of host{host} is slow until {until:?}");
                self.hosts[host].state.lock().slow_disk_until = until;
            }
            Fault::Purge => self.purge_logs(),
            Fault::LeadershipChange => self.move_leadership(host),
            Fault::MemberChange => {
                runtime::spawn(Arc::clone(self).change_members_when_settled(host))
            }
        }
    }

    /// Chooses the time at which a new fault ends. A few faults outlast the time limits of commands.
    fn fault_end(&self) -> Duration {
        self.fault_end_within(if random::one_in(60) { 12_000 } else { 1_200 })
    }

    fn fault_end_within(&self, ms_max: u64) -> Duration {
        let end = now() + random::duration(ms_max);
        if let Some(faults_end) = &mut *self.faults_end.lock() {
            *faults_end = end.max(*faults_end);
        }
        end
    }

    fn crash(self: &Arc<Self>, host: usize, cause: Crash) {
        let (disk, end) = (&self.hosts[host].disk, self.fault_end());
        tracing::info!("{cause:?} on host{host} until {end:?}");
        match cause {
            Crash::Kill => self.kill(host),
            Crash::PowerCut => self.cut_power(host, end),
        }
        if disk.has(RaftKey::Installing) {
            report::count("crash during a snapshot installation");
        }
        self.start_at(host, end);
    }

    pub fn cut_power(&self, host: usize, until: Duration) {
        self.kill(host);
        self.hosts[host].disk.lose_power();
        self.network.reset_connections(host);
        for other in 0..HOSTS {
            self.network.block((host, other), until);
            self.network.block((other, host), until);
        }
    }

    /// Makes the host crash right after it has completed `count` more commits and one further commit.
    pub fn crash_after_commits(&self, host: usize, count: u64) {
        self.hosts[host].state.lock().commits_before_crash = Some(count);
    }

    /// Counts a commit towards [`crash_after_commits`](Self::crash_after_commits).
    pub fn crash_if_due(self: &Arc<Self>, host: usize) {
        let mut state = self.hosts[host].state.lock();
        let remaining = state.commits_before_crash;
        state.commits_before_crash = remaining.and_then(|count| count.checked_sub(1));
        drop(state);
        if remaining == Some(0) && self.faults_end.lock().is_some() {
            self.crash(
                host,
                if random::one_in(2) {
                    Crash::Kill
                } else {
                    Crash::PowerCut
                },
            );
        }
    }

    fn pause(&self, host: usize) {
        let Some(process) = self.hosts[host].state.lock().process.clone() else {
            return;
        };
        let end = self.fault_end();
        tracing::info!("pausing host{host} until {end:?}");
        process.set_status(Status::Paused);
        runtime::spawn(async move {
            sleep(end - now()).await;
            process.set_status(Status::Running);
        });
    }

    /// Separates the host, and sometimes a second host, from all or some others. The partition may go only one way.
    fn partition(&self, host: usize, end: Duration) {
        let second = if random::one_in(3) {
            random::below(HOSTS as u64) as usize
        } else {
            host
        };
        let (direction, is_partial) = (random::below(4), random::one_in(4));
        let mut links = Vec::new();
        for other in (0..HOSTS).filter(|other| ![host, second].contains(other)) {
            if is_partial && random::one_in(2) {
                continue;
            }
            for inner in [host, second] {
                links.extend((direction != 0).then_some((inner, other)));
                links.extend((direction != 1).then_some((other, inner)));
            }
        }
        tracing::info!("blocking {links:?} until {end:?}");
        links
            .into_iter()
            .for_each(|link| self.network.block(link, end));
    }

    /// Forces a snapshot for every member that is behind.
    fn purge_logs(&self) {
        tracing::info!("purging the logs");
        for node in self.nodes() {
            drop(node.run(|node| async move { node.cluster().purge_log().await }));
        }
    }

    fn move_leadership(&self, host: usize) {
        let Some(node) = self.hosts[host].state.lock().node.clone() else {
            return;
        };
        tracing::info!("host{host} transfers the leadership or starts an election");
        drop(node.run(|node| async move {
            if node.proposer.leading_term().is_none() {
                node.cluster().start_election().await.unwrap();
            } else if node.cluster().transfer_leadership(None).await.is_ok() {
                report::count("leadership transfer");
            }
        }));
    }

    /// A cluster tolerates one lost disk at a time, so a change waits until the previous change is complete.
    async fn change_members_when_settled(self: Arc<Self>, host: usize) {
        while self.faults_end.lock().is_some() {
            if self.is_settled() && self.hosts_with(Duty::Member).contains(&host) {
                return self.change_members(host);
            }
            sleep(random::duration(100)).await;
        }
    }

    /// Adds a member, removes a member or wipes a disk.
    fn change_members(self: &Arc<Self>, host: usize) {
        match (random::below(3), self.hosts_with(Duty::Spare).as_slice()) {
            (0, [spare, ..]) => {
                tracing::info!("host{spare} joins");
                report::count("member joined");
                self.hosts[*spare].disk.wipe();
                self.hosts[*spare].state.lock().duty = Duty::Member;
                self.start(*spare);
            }
            (0 | 1, [] | [_]) => self.remove(host),
            _ => {
                tracing::info!("wiping host{host}");
                report::count("wiped disk");
                self.crash(host, Crash::Kill);
                self.hosts[host].disk.wipe();
            }
        }
    }

    fn remove(self: &Arc<Self>, host: usize) {
        let mut state = self.hosts[host].state.lock();
        let (id, world) = (
            state.node.as_ref().unwrap().cluster().member(),
            Arc::clone(self),
        );
        tracing::info!("host{host} leaves");
        state.duty = Duty::Leaving;
        runtime::spawn(async move {
            loop {
                if let Some(node) = random::pick(&world.nodes()) {
                    let leave = Command::Meta(MetaCommand::Member(MemberCommand::Leave { id }));
                    let result = node.run(|node| async move {
                        node.proposer.propose(GroupId::Meta, leave).await
                    });
                    if let Ok(Ok(ApplyResult::Done)) = result.await {
                        return;
                    }
                }
                sleep(Duration::from_millis(100)).await;
            }
        });
    }
}
