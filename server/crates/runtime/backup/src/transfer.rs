//! Copies many files in parallel, and connects that work to its job: progress, cancellation and free disk space.

use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use kalam_engine::Job;
use kalam_store::Store;

use crate::error::Error;

/// The number of files that are copied concurrently. Each thread holds about one part in memory.
const THREADS: usize = 4;

/// The number of small files that are read concurrently. Their time is the latency of a request.
const REQUESTS: usize = 64;

/// The copying that one job or command does. The default belongs to no job, and cannot be cancelled.
#[derive(Default)]
pub(crate) struct Transfer<'a> {
    /// The job, and the database whose disk reserve must stay free.
    server: Option<(&'a Job, &'a Store)>,
    /// The size of the whole work. While it is zero, the job's progress is not changed.
    total_bytes: AtomicU64,
    done_bytes: AtomicU64,
}

impl<'a> Transfer<'a> {
    pub fn of_job(job: &'a Job, store: &'a Store) -> Self {
        Self {
            server: Some((job, store)),
            ..Self::default()
        }
    }

    /// Starts reporting the progress towards `total_bytes`.
    pub fn report_progress(&self, total_bytes: u64) {
        self.total_bytes.store(total_bytes, Ordering::Relaxed);
    }

    /// Fails unless `bytes` can be written to `path` without using the disk reserve.
    pub fn check_room(&self, path: &Path, bytes: u64) -> Result<(), Error> {
        match self.server {
            Some((_, store)) => Ok(store.check_room(path, bytes)?),
            None => Ok(()),
        }
    }

    /// Fails once the job is cancelled.
    pub fn check_running(&self) -> Result<(), Error> {
        match self.server {
            Some((job, _)) if job.is_finished() => Err(Error::Cancelled),
            _ => Ok(()),
        }
    }

    /// Counts bytes as done. Fails once the job is cancelled.
    pub fn advance(&self, bytes: u64) -> Result<(), Error> {
        let done = self.done_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let total = self.total_bytes.load(Ordering::Relaxed);
        if let Some((job, _)) = self.server.filter(|_| total > 0) {
            let progress = (done as f64 / total as f64).min(1.0);
            job.update(|info| info.progress = info.progress.max(progress));
        }
        self.check_running()
    }
}

/// Calls `work` for each item on several threads, and returns the results in the order of the items. No further item is
/// started after an error.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    on_threads(THREADS, items, &work)
}

/// Works like [`in_parallel`], for reads whose total size the caller has bounded.
pub(crate) fn in_parallel_requests<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    on_threads(REQUESTS, items, &work)
}

fn on_threads<T: Sync, R: Send>(
    count: usize,
    items: &[T],
    work: &(dyn Fn(&T) -> Result<R, Error> + Sync),
) -> Result<Vec<R>, Error> {
    let next = AtomicUsize::new(0);
    let run = || -> Result<Vec<(usize, R)>, Error> {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else {
                return Ok(results);
            };
            let result = work(item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed))?;
            results.push((index, result));
        }
    };
    let per_thread = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..count.min(items.len())).map(|_| scope.spawn(run)));
        let joined = threads.into_iter().map(|thread| match thread.join() {
            Ok(results) => results,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        joined.collect::<Result<Vec<_>, Error>>()
    })?;
    let mut results = Vec::from_iter(per_thread.into_iter().flatten());
    results.sort_by_key(|(index, _)| *index);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
