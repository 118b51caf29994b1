//! S8 measures the cost of row-level security per message. The same users write to the same rooms in two tables, one
//! with policies and one without.

use std::sync::Arc;

use serde_json::json;

use super::fan_out::{Rounds, Trigger, Turn};
use super::writers::{Rows, Run, ours};
use super::{COLUMNS, PENDING_MAX, Stage, TURNS, Table};
use crate::Failure;
use crate::report::Measurement;
use crate::run_plan::Plan;
use crate::subscribers::{Script, Start, Swarm, subscribe};

/// Number of rooms per user. Most rooms have two members, so the total is half of this times the number of users.
const ROOMS_EACH: usize = 200;

/// The room that all users are members of. In addition, user n is the only member of room n.
const HALL: usize = 1 << 30;

/// The recipients of a message, and the query that they subscribe to.
#[derive(Clone, Copy)]
enum Case {
    /// Every user receives it through a subscription to that room.
    Hall,
    /// Every user receives it through a subscription to all of their rooms.
    HallAmongAll,
    /// One user receives it, so the write itself is most of the cost.
    OneAmongAll,
}

impl Case {
    const fn name(self) -> &'static str {
        match self {
            Self::Hall => "to all, who watch that room",
            Self::HallAmongAll => "to all, who watch all their rooms",
            Self::OneAmongAll => "to one, who watches all own rooms",
        }
    }

    /// Returns a user's subscribe message. Without policies, the query must name the active room.
    fn subscription(self, table: Table, user: usize) -> String {
        let (id, room) = match self {
            Self::Hall | Self::HallAmongAll => ("room".to_owned(), HALL),
            Self::OneAmongAll => (format!("k{user}"), user),
        };
        let sql = match (table, self) {
            (Table::Open, _) => format!("SELECT * FROM bench.open WHERE conversation_id = {room}"),
            (_, Self::Hall) => {
                format!("SELECT * FROM bench.private WHERE conversation_id = {room}")
            }
            _ => "SELECT * FROM bench.private".to_owned(),
        };
        subscribe(&id, &sql, Start::Nothing)
    }
}

pub async fn run(plan: &Plan) -> Result<(), Failure> {
    let users = plan.sockets(1_000);
    let mut stage = Stage::start(plan).await?;
    let authorizations = stage.accounts.create(&mut stage.root, users).await?;
    let authorizations: Arc<[String]> = authorizations.into();
    furnish(&mut stage, users).await?;
    for case in [Case::Hall, Case::HallAmongAll, Case::OneAmongAll] {
        let mut runs = [(Table::Open, Run::new()?), (Table::Private, Run::new()?)];
        for _ in 0..TURNS {
            for (table, run) in &mut runs {
                run.add(&turn(plan, &stage, &authorizations, case, *table).await?)?;
            }
        }
        let [(_, open), (_, private)] = &runs;
        let measurement = |run: &Run, name: String| {
            let measurement = Measurement::new("S8", name)
                .rate(run.rows, run.elapsed)
                .latency(&run.latency);
            measurement.figure("CPU a message [µs]", run.cpu_each())
        };
        let with_policies = measurement(private, format!("{users} users, {}", case.name()))
            .figure("CPU ratio", private.cpu_each() / open.cpu_each())
            .ratios("", &private.latency, &open.latency);
        plan.record(with_policies);
        plan.record(measurement(open, format!("without policies, {}", case.name())).beside());
    }
    Ok(())
}

/// Creates the tables, the memberships and one message per room.
async fn furnish(stage: &mut Stage, users: usize) -> Result<(), Failure> {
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
            .chain([user, HALL])
            .map(|room| format!("('user{user}', {room})"));
        statements.push(format!(
            "INSERT INTO bench.members VALUES {}",
            Vec::from_iter(rows).join(", ")
        ));
    }
    for sql in statements {
        stage.root.sql(&sql, json!(null)).await?;
    }
    Ok(())
}

async fn turn(
    plan: &Plan,
    stage: &Stage,
    authorizations: &Arc<[String]>,
    case: Case,
    table: Table,
) -> Result<Run, Failure> {
    let (users, duration) = (authorizations.len(), plan.duration / TURNS);
    let script = Script {
        port: stage.server.port,
        authorizations: Arc::clone(authorizations),
        subscriptions: 1,
        message: Arc::new(move |user, _| case.subscription(table, user)),
    };
    let swarm = Swarm::start()?;
    swarm.open(&script, users, PENDING_MAX).await?;
    let run = if let Case::OneAmongAll = case {
        let rows = Rows {
            table,
            targets: users as u64,
            targets_per_socket: 1,
            authorizations: Arc::clone(authorizations),
        };
        ours(stage, &swarm, &rows, plan.writers, duration).await?.0
    } else {
        let mut client = stage.client().await?;
        client.authorize(&authorizations[0]);
        let mut trigger = Trigger::Http(client, stage.ids.clone(), table, HALL as u64);
        let turn = Turn {
            swarm: &swarm,
            duration,
            subscribers: users as u64,
        };
        let mut rounds = Rounds::new()?;
        turn.run(&mut trigger, &|| stage.server.cpu(), &mut rounds)
            .await?;
        Run {
            rows: rounds.last.len(),
            elapsed: duration,
            cpu: rounds.cpu,
            latency: rounds.last,
        }
    };
    swarm.close().await?;
    stage.server.settle().await?;
    Ok(run)
}
