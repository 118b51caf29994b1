//! S8 measures the cost of row-level security per message. The same users write to the same rooms in two tables, one
//! with policies and one without.

use std::sync::Arc;

use serde_json::json;

use super::fan_out::{Rounds, Trigger, Turn};
use super::writers::{RowDistribution, Run, write_to_server};
use super::{COLUMNS, LiveFixture, PENDING_MAX, TURNS, Table};
use crate::Failure;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::subscribers::{Start, SubscriberPool, SubscriberScript, subscribe};

/// Number of rooms per user. Most rooms have two members, so there are about `users * ROOMS_EACH / 2` rooms in total.
const ROOMS_EACH: usize = 200;

/// The room that all users are members of. In addition, user n is the only member of room n.
const COMMON_ROOM: usize = 1 << 30;

/// The recipients of a message, and the query that they subscribe to.
#[derive(Clone, Copy)]
enum Case {
    /// Every user receives it through a subscription to that room.
    AllViaRoom,
    /// Every user receives it through a subscription to all of their rooms.
    AllViaMemberships,
    /// One user receives it, so the write itself is most of the cost.
    OneViaMemberships,
}

impl Case {
    const fn name(self) -> &'static str {
        match self {
            Self::AllViaRoom => "to all, who watch that room",
            Self::AllViaMemberships => "to all, who watch all their rooms",
            Self::OneViaMemberships => "to one, who watches all own rooms",
        }
    }

    /// Returns a user's subscribe message. Without policies, the query must name the active room.
    fn subscription(self, table: Table, user: usize) -> String {
        let (id, room) = match self {
            Self::AllViaRoom | Self::AllViaMemberships => ("room".to_owned(), COMMON_ROOM),
            Self::OneViaMemberships => (format!("k{user}"), user),
        };
        let sql = match (table, self) {
            (Table::Open, _) => format!("SELECT * FROM bench.open WHERE conversation_id = {room}"),
            (_, Self::AllViaRoom) => {
                format!("SELECT * FROM bench.private WHERE conversation_id = {room}")
            }
            _ => "SELECT * FROM bench.private".to_owned(),
        };
        subscribe(&id, &sql, Start::Nothing)
    }
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let users = plan.sockets(1_000);
    let mut fixture = LiveFixture::start(plan).await?;
    let authorizations = fixture.accounts.create(&mut fixture.root, users).await?;
    let authorizations: Arc<[String]> = authorizations.into();
    set_up_rooms(&mut fixture, users).await?;
    for case in [
        Case::AllViaRoom,
        Case::AllViaMemberships,
        Case::OneViaMemberships,
    ] {
        let mut runs = [(Table::Open, Run::new()?), (Table::Private, Run::new()?)];
        for _ in 0..TURNS {
            for (table, run) in &mut runs {
                run.add(&turn(plan, &fixture, &authorizations, case, *table).await?)?;
            }
        }
        let [(_, open), (_, private)] = &runs;
        let measurement = |run: &Run, name: String| {
            let measurement = Measurement::new("S8", name)
                .rate(run.operations, run.elapsed)
                .latency(&run.latency);
            measurement.metric("CPU a message [µs]", run.cpu_per_row())
        };
        let with_policies = measurement(private, format!("{users} users, {}", case.name()))
            .metric("CPU ratio", private.cpu_per_row() / open.cpu_per_row())
            .ratios("", &private.latency, &open.latency);
        plan.record(with_policies);
        plan.record(
            measurement(open, format!("without policies, {}", case.name())).into_reference(),
        );
    }
    Ok(())
}

/// Creates the tables, the memberships and one message per room.
async fn set_up_rooms(fixture: &mut LiveFixture, users: usize) -> Result<(), Failure> {
    const MINE: &str =
        "conversation_id IN (SELECT room_id FROM bench.members WHERE user_id = CURRENT_USER())";
    let (rooms, shared_each) = (users * ROOMS_EACH / 2, ROOMS_EACH - 2);
    let mut statements = vec![
        "CREATE SHARED TABLE bench.members (user_id TEXT, room_id BIGINT, PRIMARY KEY (user_id, room_id))".to_owned(),
    ];
    for table in ["open", "private"] {
        statements.push(format!(
            "CREATE SHARED TABLE bench.{table} (sender TEXT DEFAULT CURRENT_USER(), {COLUMNS} (conversation_id, id))
             WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');
             INSERT INTO bench.{table} (conversation_id, id) SELECT value, -1 FROM generate_series(0, {})",
            rooms - 1
        ));
    }
    statements.push(format!(
        "CREATE POLICY read ON bench.private FOR SELECT USING ({MINE});
         CREATE POLICY write ON bench.private FOR INSERT WITH CHECK (sender = CURRENT_USER() AND {MINE})"
    ));
    for user in 0..users {
        let shared = (0..shared_each)
            .map(|n| users + (user * ROOMS_EACH / 2 + n) % (rooms - users).max(shared_each));
        let rows = shared
            .chain([user, COMMON_ROOM])
            .map(|room| format!("('user{user}', {room})"));
        statements.push(format!(
            "INSERT INTO bench.members VALUES {}",
            Vec::from_iter(rows).join(", ")
        ));
    }
    for sql in statements {
        fixture.root.sql(&sql, json!(null)).await?;
    }
    Ok(())
}

async fn turn(
    plan: &RunPlan,
    fixture: &LiveFixture,
    authorizations: &Arc<[String]>,
    case: Case,
    table: Table,
) -> Result<Run, Failure> {
    let (users, duration) = (authorizations.len(), plan.duration / TURNS);
    let script = SubscriberScript {
        port: fixture.server.port,
        authorizations: Arc::clone(authorizations),
        subscriptions: 1,
        message: Arc::new(move |user, _| case.subscription(table, user)),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, users, PENDING_MAX).await?;
    let run = if let Case::OneViaMemberships = case {
        let rows = RowDistribution {
            table,
            targets: users as u64,
            targets_per_socket: 1,
            authorizations: Arc::clone(authorizations),
        };
        write_to_server(fixture, &subscribers, &rows, plan.writers, duration)
            .await?
            .0
    } else {
        let mut client = fixture.client().await?;
        client.authorize(&authorizations[0]);
        let mut trigger = Trigger::Http(client, fixture.ids.clone(), table, COMMON_ROOM as u64);
        let turn = Turn {
            swarm: &subscribers,
            duration,
            subscribers: users as u64,
        };
        let mut rounds = Rounds::new()?;
        turn.run(&mut trigger, &|| fixture.server.cpu(), &mut rounds)
            .await?;
        Run {
            operations: rounds.last.len(),
            elapsed: duration,
            cpu: rounds.cpu,
            latency: rounds.last,
        }
    };
    subscribers.close().await?;
    fixture.server.wait_until_idle().await?;
    Ok(run)
}
