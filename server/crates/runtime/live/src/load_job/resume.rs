//! Decides whether a subscription can resume from a sequence number or needs a resync (I6).

use kalam_link_core::message::{ResyncReason, SKIP_UNCHANGED_HINT};
use kalam_model::{GroupId, PolicyPurpose, SeqId};
use kalam_state::{Error, Permissions};
use kalam_store::{Slice, Snapshot, raft_groups, system_records};

use crate::feed::Feed;
use crate::feed::read_snapshot_or_changes::{
    DELETES_MAX, Interleaving, LoadError, RowLoader, ScanControl, TableSnapshot,
};
use crate::feed::sent_rows::SentRows;
use crate::seq_gaps;

/// The number of rows that a resume may scan to avoid sending one delete.
const SCANNED_ROWS_PER_DELETE: usize = 100;

/// Returns the reason why the changes since `from` cannot be determined, if there is one (I6).
pub(crate) fn cannot_resume(
    feed: &Feed,
    view: &TableSnapshot,
    from: SeqId,
) -> Result<Option<ResyncReason>, LoadError> {
    if feed.is_window() {
        return Ok(Some(ResyncReason::WindowReloaded));
    }
    let TableSnapshot::Stored(snapshot) = view else {
        return Ok(Some(ResyncReason::BelowResumeFloor));
    };
    let owner = raft_groups::owner(snapshot, &feed.key.slice)?;
    // A user group raises its floor only when the catalog's version reaches it.
    let version = (owner, feed.key.slice.table(), feed.key.schema_version);
    let lacks_schema =
        owner != GroupId::LOCAL && system_records::SCHEMAS.get(snapshot, &version)?.is_none();
    let group = system_records::RESUME_FLOOR
        .get(snapshot, &owner)?
        .unwrap_or_default();
    let table = system_records::TABLE_FLOORS
        .get(snapshot, &(owner, feed.key.slice.table()))?
        .unwrap_or_default();
    let slice = Slice::clone(&feed.key.slice);
    let truncated = system_records::TRUNCATIONS
        .get(snapshot, &(slice.table(), slice))?
        .unwrap_or_default();
    Ok(
        if from > view.seq(feed)? || seq_gaps::is_in_gap(snapshot, from)? {
            Some(ResyncReason::AheadOfServer)
        } else if from < table.schema || lacks_schema {
            Some(ResyncReason::SchemaChanged)
        } else if from < group || from < table.tombstones || from < truncated {
            Some(ResyncReason::BelowResumeFloor)
        } else {
            None
        },
    )
}

/// Returns a load of the matching rows after `from`, if the resume needs none of its `deletes`. That is so if the
/// newest matching rows up to `from` have the client's `seq_sum`, because then no row of the client has changed.
pub(super) fn load_without_deletes(
    feed: &Feed,
    snapshot: Snapshot,
    from: SeqId,
    seq_sum: u64,
    deletes: usize,
    scan_control: &ScanControl<'_>,
) -> Result<Option<RowLoader>, LoadError> {
    // The sum omits a STREAM table's older rows, and has outdated seqs if updates were skipped.
    if deletes == 0 || feed.ttl_seconds().is_some() || feed.sql().ends_with(SKIP_UNCHANGED_HINT) {
        return Ok(None);
    }
    let mut load = RowLoader::all(feed, TableSnapshot::Stored(snapshot))?;
    let scanned_max = deletes * SCANNED_ROWS_PER_DELETE;
    let is_unchanged = load.has_seq_sum(feed, from, seq_sum, scanned_max, scan_control)?;
    load.progress.rows_after = from;
    Ok(is_unchanged.then_some(load))
}

/// Returns whether a resume would send more deletes than one batch holds, and more than the result has rows. The two are
/// counted in turns, so that the smaller one bounds the work. Neither includes hidden rows (I16).
pub(super) fn is_reload_cheaper(
    feed: &Feed,
    snapshot: &Snapshot,
    from: SeqId,
    scan_control: &ScanControl<'_>,
) -> Result<bool, LoadError> {
    let mut changes = RowLoader::since(feed, TableSnapshot::Stored(snapshot.clone()), from)?;
    let mut result = RowLoader::all(feed, TableSnapshot::Stored(snapshot.clone()))?;
    let unsent = SentRows::default();
    let next = |load: &mut RowLoader| {
        load.next_batch(
            feed,
            &unsent,
            DELETES_MAX,
            Interleaving::Grouped,
            scan_control,
        )
    };
    let (mut deletes, mut rows) = (0, 0);
    let (mut has_more_deletes, mut has_more_rows) = (true, true);
    loop {
        let is_cheaper = deletes > DELETES_MAX.max(rows);
        if is_cheaper && has_more_rows {
            let batch = next(&mut result)?;
            rows += batch.rows.len();
            has_more_rows = batch.more;
        } else if !is_cheaper && has_more_deletes {
            let batch = next(&mut changes)?;
            deletes += batch.removed.len();
            has_more_deletes = batch.more;
        } else {
            return Ok(is_cheaper);
        }
    }
}

/// Returns whether a resuming client may have had different permissions at `from`, because its memberships or its role
/// changed (I16). The feed's policy filter must be valid in the snapshot of `permissions`.
pub(crate) fn permissions_changed_since(
    permissions: Permissions<'_>,
    feed: &Feed,
    from: SeqId,
) -> Result<bool, Error> {
    let table = &feed.table().def;
    if table.policies.is_none() {
        return Ok(false);
    }
    let (snapshot, user) = (permissions.snapshot, &permissions.caller.user);
    let has_changed = match system_records::ROLE_CHANGES.get(snapshot, user)? {
        Some(last_seq) => last_seq >= from,
        // Formats 1 to 4 record only the wall-clock time of a change, and seqs can run ahead of that clock.
        None => system_records::USERS
            .get(snapshot, user)?
            .is_some_and(|account| {
                account.version > 1 && account.updated_at.unix_ms() >= from.unix_ms()
            }),
    };
    let Some(filter) = feed.policy_filter() else {
        return Ok(has_changed);
    };
    // If none of the rows that the current filter looked up has changed, the filter at `from` looked up the same rows.
    Ok(has_changed
        || (permissions.changed_at(table, PolicyPurpose::Read)? > from
            && !permissions.is_current(table, filter, from)?))
}
