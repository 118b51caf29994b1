use super::*;
use kalam_model::{
    Authentication, ColumnId, Namespace, RefreshFamily, Role, RowKey, Scope, TableId, TableOptions,
    UserId, UserRecord,
};
use kalam_state::cluster::{BoxFuture, Cluster, JobResult, Term};
use kalam_state::{Applier, PinSnapshots, Proposing};
use kalam_store::{Slice, Sync};

const NOW_MS: u64 = 1_767_225_600_000;

fn new_schedule() -> RetentionSchedule {
    RetentionSchedule::new(
        &EngineOptions::default(),
        NOW_MS,
        before(NOW_MS, 7 * DAY_MS),
    )
}

fn stream_table(ttl_seconds: u32) -> TableDef {
    TableDef {
        number: TableNumber(1),
        id: TableId::new(Namespace::default_namespace(), "events").unwrap(),
        kind: TableKind::Stream,
        columns: Vec::new(),
        primary_key: Vec::new(),
        options: TableOptions {
            ttl_seconds: Some(ttl_seconds),
            ..TableOptions::default()
        },
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(1),
        comment: None,
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        constraints: Vec::new(),
    }
}

/// Returns the seconds after the start at which rows are removed, for a table that has had the TTLs `ttls` and whose
/// newest row was written in second `newest`.
fn removals(ttls: &[u32], newest: u64, seconds: u64) -> Vec<u64> {
    let versions: Vec<_> = ttls
        .iter()
        .map(|ttl| Arc::new(stream_table(*ttl)))
        .collect();
    let mut plan = new_schedule();
    let newest = SeqId::at_time(NOW_MS + newest * SECOND_MS);
    (0..seconds)
        .filter(|second| {
            plan.expire(&versions, newest, NOW_MS + second * SECOND_MS)
                .is_some()
        })
        .collect()
}

#[test]
fn a_stream_is_expired_until_its_last_bucket_is_removed() {
    let times = removals(&[30], 10, 200);
    assert_eq!(times.first(), Some(&0));
    let last = *times.last().unwrap();
    assert!(
        (40..=43 + TICK_MS / SECOND_MS).contains(&last),
        "the last row expires at 40 s, but was removed at {last} s"
    );
}

#[test]
fn long_buckets_are_removed_after_the_ttl_is_shortened() {
    let hour = 60 * 60;
    let last = |ttls: &[u32]| removals(ttls, 10, 300).last().copied();
    let (short, shortened) = (last(&[30]).unwrap(), last(&[hour, 30]).unwrap());
    // With a TTL of one hour, buckets are up to 131 s long.
    assert!(short < 60 && shortened > 60, "{short} s, {shortened} s");
}

#[test]
fn a_long_ttl_causes_few_removals() {
    let day = 24 * 60 * 60;
    let times = removals(&[day], u64::from(day), u64::from(day) / 10);
    assert!(
        times.len() <= usize::try_from(day / 10 / 60 + 1).unwrap(),
        "{} removals",
        times.len()
    );
}

fn node_state() -> NodeState {
    NodeState::new(Arc::default(), SeqId::ZERO)
}

#[test]
fn tombstones_and_responses_are_removed_soon_after_startup_and_then_hourly() {
    let (state, store) = (node_state(), Store::open_in_memory().unwrap());
    let mut plan = new_schedule();
    let mut due = |now_ms| plan.due(&state, &store, now_ms).unwrap();
    assert_eq!(due(NOW_MS), []);
    let first = NOW_MS + SLOW_FIRST_MS;
    for now_ms in [first, first + SLOW_INTERVAL_MS] {
        let purge = Command::PurgeRequests {
            before: Timestamp::from_unix_ms(now_ms - DAY_MS),
        };
        let commands = due(now_ms);
        assert!(commands.contains(&purge), "{commands:?}");
        assert_eq!(due(now_ms + SECOND_MS), []);
    }
}

fn account(name: &str, deleted_at: Option<Timestamp>) -> UserRecord {
    UserRecord {
        id: UserId::new(name).unwrap(),
        role: Role::User,
        email: None,
        authentication: Authentication::Internal,
        storage_id: None,
        version: 1,
        revision: 7,
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        deleted_at,
        purged_at: None,
        last_seen: None,
        impersonation: None,
        is_isolated: false,
        quota: None,
        is_email_verified: false,
        is_self_registered: false,
        default_table_type: None,
        uses_own_rows: false,
        uses_all_rows: false,
    }
}

fn store_with(accounts: &[UserRecord]) -> Store {
    let store = Store::open_in_memory().unwrap();
    let mut batch = store.batch();
    for account in accounts {
        system_records::USERS.put(&mut batch, &account.id, account);
    }
    batch.commit(Sync::No).unwrap();
    store
}

/// Purged accounts are then erased, together with accounts whose erasure a restart interrupted.
#[test]
fn users_are_purged_when_they_were_dropped_thirty_days_ago() {
    let now_ms = NOW_MS + SLOW_FIRST_MS;
    let dropped = |age_ms| Some(Timestamp::from_unix_ms(now_ms - age_ms));
    let purged = |name, age_ms| UserRecord {
        purged_at: dropped(age_ms),
        ..account(name, dropped(60 * DAY_MS))
    };
    let store = store_with(&[
        account("active", None),
        account("late", dropped(30 * DAY_MS - 1)),
        account("old", dropped(30 * DAY_MS + 1)),
        purged("purged", DAY_MS),
        purged("purged long ago", 8 * DAY_MS),
    ]);
    let mut plan = new_schedule();
    let due = plan.due(&node_state(), &store, now_ms).unwrap();
    let named = due.iter().filter_map(|command| match command {
        Command::Meta(MetaCommand::PurgeUser { id, revision, .. }) => {
            Some((id.as_str(), *revision))
        }
        _ => None,
    });
    assert_eq!(named.collect::<Vec<_>>(), [("old", 7)]);
    let erased = plan.erasure.users.iter().map(UserId::as_str);
    assert_eq!(Vec::from_iter(erased), ["old", "purged"]);
}

/// A proposer that commits a job's commands on the calling thread.
struct ApplyImmediately(Store);

impl Proposer for ApplyImmediately {
    fn propose(&self, _: kalam_model::GroupId, _: Command) -> Proposing<'_> {
        unreachable!("jobs propose as the leader")
    }

    fn leading_term(&self) -> Option<Term> {
        Some(Term(0))
    }

    fn propose_as_leader(
        &self,
        _: Term,
        commands: Vec<Command>,
        _: PinSnapshots,
    ) -> BoxFuture<'_, Result<Vec<JobResult>, Error>> {
        let (mut applier, mut batch) = (Applier::load(&self.0).unwrap(), self.0.batch());
        let apply = |command| applier.apply_with_follow_up(&mut batch, command).unwrap();
        let results = commands.into_iter().map(apply).map(|result| (result, None));
        let results = Vec::from_iter(results);
        drop(applier.finish(&mut batch));
        batch.commit(Sync::No).unwrap();
        Box::pin(async { Ok(results) })
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        None
    }

    fn sync(&self) -> Result<(), Error> {
        Ok(())
    }

    fn is_accepting(&self) -> bool {
        true
    }

    fn close(&self) {}
}

#[test]
fn due_work_is_left_for_the_next_start_when_the_engine_closes() {
    let old = account("old", Some(Timestamp(0)));
    let store = store_with(std::slice::from_ref(&old));
    let mut job = RetentionWorker {
        store: store.clone(),
        proposer: JobProposer::new(Arc::new(ApplyImmediately(store.clone()))),
        state: Arc::new(node_state()),
        jobs: Arc::new(Jobs::new(None)),
        signal: Signal::default(),
        schedule: new_schedule(),
        jumps: JumpFilter::default(),
    };
    for is_closing in [true, false] {
        job.signal = Signal::default();
        if is_closing {
            job.signal.stop();
        }
        job.schedule = new_schedule();
        job.run(NOW_MS + SLOW_FIRST_MS).unwrap();
        let stored = system_records::USERS
            .get(&store.snapshot(), &old.id)
            .unwrap();
        assert_eq!(stored.unwrap().purged_at.is_none(), is_closing);
        assert_eq!(job.schedule.erasure.users.is_empty(), !is_closing);
    }
}

#[test]
fn scopes_with_old_tombstones_are_named_in_commands_of_bounded_size() {
    let store = Store::open_in_memory().unwrap();
    let mut batch = store.batch();
    for number in 0..=hot_tier::PURGE_SCOPES_MAX {
        let scope = Scope::User(UserId::new(number.to_string()).unwrap());
        let seq = SeqId(if number == 0 { 10 } else { 9 });
        let slice = Slice::new(TableNumber(1), &scope);
        hot_tier::put_tombstone(&mut batch, &slice, SeqId(1), seq, &RowKey::default());
    }
    batch.commit(Sync::No).unwrap();
    let sizes = |below| {
        let commands = purge_tombstones(&store, TableNumber(1), SeqId(below)).unwrap();
        let sizes = commands.into_iter().map(|command| match command {
            Command::PurgeTombstones { scopes, .. } => scopes.len(),
            other => panic!("{other:?}"),
        });
        sizes.collect::<Vec<_>>()
    };
    assert_eq!(sizes(9), [0; 0]);
    assert_eq!(sizes(10), [hot_tier::PURGE_SCOPES_MAX]);
    assert_eq!(sizes(11), [hot_tier::PURGE_SCOPES_MAX, 1]);
}

#[test]
fn expired_refresh_families_are_named_in_commands_of_bounded_size() {
    let store = Store::open_in_memory().unwrap();
    let mut batch = store.batch();
    for number in 0..=hot_tier::PURGE_KEYS_MAX {
        let family = RefreshFamily {
            id: number.to_string(),
            user: UserId::new("ann").unwrap(),
            user_version: 1,
            generation: 0,
            expires_at: Timestamp(if number == 0 { 10 } else { 9 }),
            revoked: false,
            retry_key: None,
        };
        system_records::REFRESH_FAMILIES.put(&mut batch, &family.id, &family);
    }
    batch.commit(Sync::No).unwrap();
    let sizes = |expired_before| {
        let commands = purge_families(&store, Timestamp(expired_before)).unwrap();
        let sizes = commands.into_iter().map(|command| match command {
            Command::Meta(MetaCommand::PurgeRefreshFamilies { ids, .. }) => ids.len(),
            other => panic!("{other:?}"),
        });
        sizes.collect::<Vec<_>>()
    };
    assert_eq!(sizes(9), [0; 0]);
    assert_eq!(sizes(10), [hot_tier::PURGE_KEYS_MAX]);
    assert_eq!(sizes(11), [hot_tier::PURGE_KEYS_MAX, 1]);
}
