//! [`DiskMonitor`], which watches the free disk space, frees space at the reserve, and resumes writes after the disk was
//! out of space.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kalam_model::{Command, GroupId, WriteCommand};
use kalam_state::Error;
use kalam_state::cluster::Cluster;
use kalam_state::concurrency::supervise;
use kalam_state::disk_reserve::room_bytes;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::engine::Engine;

/// How often the disks are measured.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often the accounts' counts are saved. A crash loses the changes since then.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The rate at which the log of failed statements may be written, however many statements fail.
const LOG_BYTES_PER_SECOND: usize = 256 << 10;

/// The first delay after a failed compaction, which RocksDB needs to clear its error. It doubles up to
/// `RETRY_DELAY_MAX`, because each attempt may fill the disk for a moment.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(6);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// The background task that keeps a node usable when its disk is full.
pub struct DiskMonitor {
    task: JoinHandle<()>,
    compaction: Arc<Compaction>,
}

/// The state that lets a shutdown end a compaction, which runs on a blocking thread.
#[derive(Default)]
struct Compaction {
    is_cancelled: AtomicBool,
    running: Arc<tokio::sync::Mutex<()>>,
}

impl DiskMonitor {
    /// Starts the task on the current runtime.
    #[must_use]
    pub fn start(engine: &Arc<Engine>) -> Self {
        if let Some(cluster) = engine.cluster() {
            engine.state.disk.join_cluster(engine.store(), cluster);
        }
        let compaction = Arc::<Compaction>::default();
        let shared = (Arc::clone(engine), Arc::clone(&compaction));
        let task = tokio::spawn(supervise(engine.store().workers(), "disk", move || {
            let (engine, compaction) = shared.clone();
            async move {
                tokio::join!(
                    watch(&engine),
                    free_space(&engine, &compaction),
                    save_counts(&engine),
                    save_statement_log(&engine)
                );
            }
        }));
        Self { task, compaction }
    }

    /// Stops the task, and waits for the current step of a compaction.
    pub async fn stop(self) {
        self.compaction.is_cancelled.store(true, Ordering::Relaxed);
        self.task.abort();
        let _ = self.task.await;
        drop(self.compaction.running.lock().await);
    }
}

async fn watch(engine: &Engine) {
    let (disk, store, mut was_full) = (&engine.state.disk, engine.store(), false);
    loop {
        disk.refresh(store, engine.cluster()).await;
        let checked = disk.check(store);
        match (&checked, was_full) {
            (Err(error), false) => {
                tracing::warn!(space = ?store.disk_space(), "{error}");
                // The cold tier deletes replaced files early at the reserve.
                engine.state.cold_tier_inbox.notify(Vec::new(), true);
            }
            (Ok(()), true) => tracing::info!("there is disk space above the reserve again"),
            _ => {}
        }
        was_full = checked.is_err();
        if engine.proposer.is_out_of_space() {
            // Any command makes the writer thread try to resume. This one changes nothing.
            let empty = Command::Write(WriteCommand::default());
            let _ = engine.propose(GroupId::LOCAL, empty).await;
        }
        sleep(INTERVAL).await;
    }
}

async fn save_counts(engine: &Engine) {
    loop {
        sleep(SAVE_INTERVAL).await;
        kalam_live::outside_workers(|| engine.save_counts());
    }
}

async fn save_statement_log(engine: &Engine) {
    loop {
        engine.statement_log().changed.notified().await;
        let bytes = kalam_live::outside_workers(|| engine.save_statement_log());
        let pause = Duration::from_secs((bytes / LOG_BYTES_PER_SECOND) as u64);
        sleep(pause.clamp(INTERVAL, SAVE_INTERVAL)).await;
    }
}

/// Reclaims the space of deleted rows while this node is at its reserve.
async fn free_space(engine: &Engine, compaction: &Arc<Compaction>) {
    let (store, mut compacted_at, mut retry_delay) = (engine.store(), None, RETRY_DELAY_FIRST);
    loop {
        sleep(INTERVAL).await;
        let has_commits = compacted_at != Some(store.sequence());
        if room_bytes(store) > 0 || !has_commits || !engine.is_accepting_writes() {
            continue;
        }
        let started = Instant::now();
        match purge_and_compact(engine, compaction).await {
            Ok(sequence) => {
                (compacted_at, retry_delay) = (Some(sequence), RETRY_DELAY_FIRST);
                sleep(started.elapsed().min(RETRY_DELAY_MAX)).await;
            }
            Err(error) => {
                tracing::warn!(%error, "reclaiming disk space failed and will be retried");
                sleep(retry_delay).await;
                retry_delay = (retry_delay * 2).min(RETRY_DELAY_MAX);
            }
        }
    }
}

/// Returns the RocksDB sequence number up to which deletes were compacted.
async fn purge_and_compact(engine: &Engine, compaction: &Arc<Compaction>) -> Result<u64, Error> {
    let (store, compaction) = (engine.store().clone(), Arc::clone(compaction));
    if let Some(cluster) = engine.cluster()
        && store.has_room_to_flush()
        && !has_lagging_follower(cluster)
    {
        cluster.purge_log().await?;
    }
    let running = Arc::clone(&compaction.running).lock_owned().await;
    let compacting = tokio::task::spawn_blocking(move || {
        let sequence = store.sequence();
        let compacted = store.compact_deletes(|| compaction.is_cancelled.load(Ordering::Relaxed));
        // The database must be released before a shutdown continues.
        drop(store);
        drop(running);
        compacted.map(|()| sequence)
    });
    Ok(compacting.await.map_err(|_| Error::JobPanicked)??)
}

/// Returns whether a follower still needs this node's Raft log. The snapshot that it would get instead needs more disk
/// space than the log.
fn has_lagging_follower(cluster: &dyn Cluster) -> bool {
    let mut statuses = cluster
        .user_group_statuses()
        .into_values()
        .chain([cluster.status()]);
    statuses.any(|status| {
        status
            .followers
            .values()
            .any(|follower| follower.matched < status.applied)
    })
}
