//! S9 measures live aggregates. Each member of a chat room subscribes to an unread counter under row-level security,
//! and one message changes all of them. The reference is the fan-out of S2 to the same users.

use std::sync::Arc;

use serde_json::json;

use super::fan_out::{Rounds, Trigger, Turn};
use super::{COLUMNS, LiveFixture, PENDING_MAX, TURNS, Table, feed};
use crate::Failure;
use crate::report::Measurement;
use crate::run_plan::RunPlan;
use crate::subscribers::{Start, SubscriberPool, SubscriberScript, subscribe};

/// The room that all users are members of.
const ROOM: u64 = 1;

/// Number of messages that the room has at the start. They have negative ids, and users have read different parts.
const HISTORY: usize = 100;

/// The query that every user subscribes to.
#[derive(Clone, Copy)]
enum Case {
    FanOut,
    /// The count of one room, with the read marker in the query.
    OneRoom,
    /// The count of each of the user's rooms, with the read markers in a joined table.
    AllRooms,
}

impl Case {
    const fn name(self) -> &'static str {
        match self {
            Self::FanOut => "subscribers of a plain fan-out",
            Self::OneRoom => "unread counters of one room",
            Self::AllRooms => "unread counters with a join and GROUP BY",
        }
    }

    fn subscription(self, user: usize) -> String {
        let sql = match self {
            Self::FanOut => return feed(Start::Nothing),
            Self::OneRoom => format!(
                "SELECT count(*) AS unread FROM bench.private WHERE conversation_id = {ROOM} AND id > -{}",
                user % HISTORY + 1
            ),
            Self::AllRooms => "SELECT m.conversation_id, count(*) AS unread FROM bench.private m
                JOIN bench.members r ON r.room_id = m.conversation_id AND r.user_id = CURRENT_USER()
                WHERE m.id > r.last_read GROUP BY m.conversation_id"
                .to_owned(),
        };
        subscribe("unread", &sql, Start::All)
    }
}

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    let users = plan.sockets(1_000);
    let mut fixture = LiveFixture::start(plan).await?;
    let authorizations = fixture.accounts.create(&mut fixture.root, users).await?;
    let authorizations: Arc<[String]> = authorizations.into();
    set_up_room(&mut fixture, users).await?;
    let mut measured = [
        (Case::FanOut, Rounds::new()?),
        (Case::OneRoom, Rounds::new()?),
        (Case::AllRooms, Rounds::new()?),
    ];
    for _ in 0..TURNS {
        for (case, rounds) in &mut measured {
            turn(plan, &fixture, &authorizations, *case, rounds).await?;
        }
    }
    let measurement = |(case, rounds): &(Case, Rounds)| {
        let cpu = rounds.cpu.as_secs_f64() * 1e6 / rounds.last.len().max(1) as f64;
        Measurement::new("S9", format!("{users} {}", case.name()))
            .latency(&rounds.last)
            .metric("CPU a message [µs]", cpu)
    };
    let [fan_out, counters @ ..] = &measured;
    for counters in counters {
        plan.record(measurement(counters).ratios("", &counters.1.last, &fan_out.1.last));
    }
    plan.record(measurement(fan_out).into_reference());
    Ok(())
}

async fn set_up_room(fixture: &mut LiveFixture, users: usize) -> Result<(), Failure> {
    let sql = format!(
        "CREATE SHARED TABLE bench.members (user_id TEXT, room_id BIGINT, last_read BIGINT, PRIMARY KEY (user_id, room_id));
         CREATE POLICY read ON bench.members FOR SELECT USING (user_id = CURRENT_USER());
         CREATE SHARED TABLE bench.private ({COLUMNS} (conversation_id, id));
         CREATE POLICY read ON bench.private FOR SELECT
             USING (conversation_id IN (SELECT room_id FROM bench.members WHERE user_id = CURRENT_USER()));
         INSERT INTO bench.members SELECT concat('user', value), {ROOM}, -(value % {HISTORY} + 1) FROM generate_series(0, {});
         INSERT INTO bench.private (conversation_id, id) SELECT {ROOM}, -value FROM generate_series(1, {HISTORY})",
        users - 1
    );
    fixture.root.sql(&sql, json!(null)).await?;
    Ok(())
}

async fn turn(
    plan: &RunPlan,
    fixture: &LiveFixture,
    authorizations: &Arc<[String]>,
    case: Case,
    rounds: &mut Rounds,
) -> Result<(), Failure> {
    let users = authorizations.len();
    let script = SubscriberScript {
        port: fixture.server.port,
        authorizations: Arc::clone(authorizations),
        subscriptions: 1,
        message: Arc::new(move |user, _| case.subscription(user)),
    };
    let subscribers = SubscriberPool::start()?;
    subscribers.open(&script, users, PENDING_MAX).await?;
    let table = match case {
        Case::FanOut => Table::Feed,
        Case::OneRoom | Case::AllRooms => Table::Private,
    };
    let mut trigger = Trigger::Http(fixture.client().await?, fixture.ids.clone(), table, ROOM);
    let turn = Turn {
        swarm: &subscribers,
        duration: plan.duration / TURNS,
        subscribers: users as u64,
    };
    turn.run(&mut trigger, &|| fixture.server.cpu(), rounds)
        .await?;
    subscribers.close().await?;
    fixture.server.wait_until_idle().await?;
    Ok(())
}
