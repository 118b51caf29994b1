//! Chooses the history that a restore reads, from a repository to which several servers may have written.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::Timestamp;
use kalam_store::history::History;

use crate::error::Error;
use crate::manifest::{BackupInfo, iso_8601};
use crate::repository::Repository;

/// The lapse period of a backup that records none. It is that of the default schedule.
const LAPSE_MS_DEFAULT: u64 = 8 * 86_400_000;

/// The way in which a restore finds its history.
#[derive(Clone, Copy, Debug)]
pub enum HistoryChoice<'a> {
    /// The only history that can have been running at the restored time.
    Unambiguous,
    Id(&'a str),
    /// The history of the running server, or else one of its predecessors.
    Own(&'a History),
}

/// The backups of one history, newest first. There is at least one.
pub(crate) struct HistoryBackups<'a>(Vec<&'a BackupInfo>);

/// Returns the id of the history for a time, or for the newest state. `backups` has the newest one first, and is not empty.
pub(crate) fn select(
    repository: &Repository,
    backups: &[BackupInfo],
    choice: HistoryChoice<'_>,
    time: Option<Timestamp>,
) -> Result<String, Error> {
    let histories = by_history(backups);
    let chosen = match choice {
        HistoryChoice::Id(id) if histories.contains_key(id) => Some(id),
        HistoryChoice::Id(id) => {
            return Err(Error::HistoryNotFound {
                id: id.to_owned(),
                repository: repository.to_string(),
                histories: describe(histories.values()),
            });
        }
        HistoryChoice::Own(own) => own_or_predecessor(own, &histories, time),
        HistoryChoice::Unambiguous => None,
    };
    if let Some(id) = chosen {
        return Ok(id.to_owned());
    }
    require_one_database(repository, backups)?;
    match running_at(&histories, time).as_slice() {
        [] => Ok(backups[0].history_id().to_owned()),
        [only] => Ok(only.newest().history_id().to_owned()),
        several => Err(Error::SeveralHistories {
            repository: repository.to_string(),
            histories: describe(several.iter().copied()),
        }),
    }
}

/// Fails if the backups belong to several databases.
pub(crate) fn require_one_database(
    repository: &Repository,
    backups: &[BackupInfo],
) -> Result<(), Error> {
    if BTreeSet::from_iter(backups.iter().map(|info| &info.database_id)).len() <= 1 {
        return Ok(());
    }
    Err(Error::SeveralDatabases {
        repository: repository.to_string(),
        histories: describe(by_history(backups).values()),
    })
}

pub(crate) fn by_history(backups: &[BackupInfo]) -> BTreeMap<&str, HistoryBackups<'_>> {
    let mut histories = BTreeMap::new();
    for info in backups {
        let history = histories.entry(info.history_id());
        history.or_insert(HistoryBackups(Vec::new())).0.push(info);
    }
    histories
}

impl HistoryBackups<'_> {
    /// Returns whether the history had been silent at a time for so long that its server must have stopped.
    fn has_lapsed(&self, time: Timestamp) -> bool {
        let is_scheduled = self.0.iter().any(|info| info.is_scheduled);
        let mut backups = (self.0.iter()).filter(|info| info.is_scheduled == is_scheduled);
        backups.all(|info| {
            info.last_time()
                .plus_ms(info.lapse_ms.unwrap_or(LAPSE_MS_DEFAULT))
                < time
        })
    }

    /// Returns whether a restore has replaced this history with `successor`, and has not been undone.
    pub fn is_replaced_by(&self, successor: &BackupInfo) -> bool {
        let id = self.newest().history_id();
        let replaced_at = (successor.history.as_ref()).and_then(|own| replaced_at(own, id));
        replaced_at.is_some_and(|time| self.0.iter().all(|info| info.last_time() <= time))
    }

    fn newest(&self) -> &BackupInfo {
        self.0[0]
    }

    fn has_begun(&self, time: Timestamp) -> bool {
        let history = self.newest().history.as_ref();
        history.is_some_and(|history| history.began_at <= time)
            || self.0.iter().any(|info| info.created_at <= time)
    }
}

/// Returns the time at which a restore replaced the predecessor `id`, which is the beginning of the next history.
fn replaced_at(own: &History, id: &str) -> Option<Timestamp> {
    let replaced = (own.predecessors.iter()).find(|one| one.is_replaced && one.id == id)?;
    let beginnings = own.predecessors.iter().map(|one| one.began_at);
    (beginnings.chain([own.began_at]))
        .filter(|time| *time > replaced.began_at)
        .min()
}

/// Returns the history that the server's data had at a time. For a period that a restore has discarded, that is the history which
/// was running then. Histories without backups are passed over, so that a copy can read the repository of its original.
fn own_or_predecessor<'a>(
    own: &'a History,
    histories: &BTreeMap<&str, HistoryBackups<'_>>,
    time: Option<Timestamp>,
) -> Option<&'a str> {
    let own_backups = histories.get(own.id.as_str());
    let is_own = |backups: &HistoryBackups<'_>| time.is_none_or(|time| backups.has_begun(time));
    let mut earlier = Vec::from_iter(
        (own.predecessors.iter()).filter(|one| histories.contains_key(one.id.as_str())),
    );
    if own_backups.is_some_and(|backups| is_own(backups) || earlier.is_empty()) {
        return Some(&own.id);
    }
    earlier.sort_by_key(|one| std::cmp::Reverse(one.began_at));
    let mut begun = (earlier.iter()).filter(|one| time.is_none_or(|time| one.began_at <= time));
    let inherited = begun
        .clone()
        .find(|one| time.is_some() && time <= one.forked_at);
    let chosen = inherited.or(begun.next()).or(earlier.last());
    chosen.map(|one| one.id.as_str())
}

/// Returns the histories that can have been running at a time, or at the time of the newest state.
fn running_at<'a>(
    histories: &'a BTreeMap<&str, HistoryBackups<'a>>,
    time: Option<Timestamp>,
) -> Vec<&'a HistoryBackups<'a>> {
    let begun = (histories.values()).filter(|one| time.is_none_or(|time| one.has_begun(time)));
    let begun = Vec::from_iter(begun);
    let newest = begun.iter().map(|one| one.newest().last_time()).max();
    let time = time.or(newest).unwrap_or_default();
    let is_running = |one: &&HistoryBackups<'_>| {
        !one.has_lapsed(time) && !begun.iter().any(|other| one.is_replaced_by(other.newest()))
    };
    begun.iter().copied().filter(is_running).collect()
}

fn describe<'a>(histories: impl Iterator<Item = &'a HistoryBackups<'a>>) -> String {
    let describe = |history: &HistoryBackups<'_>| {
        let newest = history.newest();
        let origin = match newest.fork() {
            Some((parent, at)) => format!("forked from {parent} at {}", iso_8601(at)),
            None => "original".to_owned(),
        };
        format!(
            "\n  history {} ({origin}; newest backup {} of {} bytes; last state at {})",
            newest.history_id(),
            newest.id,
            newest.bytes,
            iso_8601(newest.last_time()),
        )
    };
    histories.map(describe).collect()
}
