//! Generates and runs random schedules of actions, and compares the results whenever the system is quiescent.

use std::collections::BTreeMap;

use kalam_link_core::SubscriptionId;
use kalam_link_core::live_rows::{LiveRows, LiveStatus};
use kalam_link_core::message::{ResyncReason, Row, SubscribeOptions};
use kalam_link_core::session::{
    BackoffOptions, Delivery, Input, Session, SessionEvent, SessionOptions, Subscribe,
};
use kalam_link_core::testing::{Faults, Wire};
use kalam_link_core::time::Millis;

use super::check_events::Observer;
use super::queries::{Item, Query, SimulatedTable, queries};
use super::simulated_server::{Bug, SimulatedServer, Tiers};
use crate::support::Random;

/// The number of consecutive schedules that run against one simulated server.
pub const PER_SERVER: u64 = 50;

/// The number of quiescent points in a schedule.
const ROUNDS: u64 = 3;

/// The maximum number of actions before each quiescent point.
const ACTIONS_MAX: u64 = 14;

/// The virtual time within which all messages must arrive.
const SETTLE_MS: u64 = 120_000;

/// The maximum lag of a client's estimate of the server clock. It equals the time that the acknowledgement took,
/// including stalls and delays.
const CLOCK_LATE_MS_MAX: u64 = 20_000;

/// Counts of the events in all schedules.
#[derive(Debug, Default)]
pub struct Statistics {
    pub quiet_points: u64,
    pub writes: u64,
    pub segments: u64,
    pub disconnects: u64,
    pub restarts: u64,
    pub overflows: u64,
    pub resyncs: BTreeMap<String, u64>,
    pub rows_compared: u64,
}

impl Statistics {
    /// Asserts that every type of event occurred, because the simulation proves nothing about one that did not.
    pub fn check_everything_happened(&self) {
        for count in [
            self.writes,
            self.disconnects,
            self.restarts,
            self.overflows,
            self.rows_compared,
        ] {
            assert!(count > 0, "{self:?}");
        }
        for reason in [ResyncReason::SchemaChanged, ResyncReason::BelowResumeFloor] {
            assert!(
                self.resyncs.contains_key(&format!("{reason:?}")),
                "{self:?}"
            );
        }
    }
}

/// A series of simulated servers, each of which runs its schedules.
pub struct Simulation {
    first_seed: u64,
    bug: Option<Bug>,
    tiers: Tiers,
    pub statistics: Statistics,
}

impl Simulation {
    pub fn new(first_seed: u64, bug: Option<Bug>, tiers: Tiers) -> Self {
        Self {
            first_seed,
            bug,
            tiers,
            statistics: Statistics::default(),
        }
    }

    /// Runs the schedules. Returns the first failure, with the seed of its server.
    pub fn run(&mut self, schedules: u64) -> Result<(), String> {
        for number in 0..schedules.div_ceil(PER_SERVER) {
            let seed = self.first_seed + number;
            let mut server = SimulatedServer::new(seed, self.bug, self.tiers);
            for schedule in 0..PER_SERVER {
                let at = format!("server {seed}, schedule {schedule}");
                let seed = (seed << 8) + schedule;
                let mut run = ScheduleRun::new(server, seed, &mut self.statistics);
                run.all().map_err(|failure| format!("{at}: {failure}"))?;
                server = run.finish();
            }
        }
        Ok(())
    }
}

/// A subscription whose rows are maintained by either the session or the test.
enum TrackedSubscription {
    BySession { id: SubscriptionId, query: usize },
    ByTest(Box<Observer>),
}

/// One running schedule.
struct ScheduleRun<'a> {
    wire: Wire<SimulatedServer>,
    random: Random,
    queries: Vec<Query>,
    subscriptions: Vec<TrackedSubscription>,
    paused: Vec<SubscriptionId>,
    subscribed: u64,
    statistics: &'a mut Statistics,
}

impl<'a> ScheduleRun<'a> {
    fn new(server: SimulatedServer, seed: u64, statistics: &'a mut Statistics) -> Self {
        let mut random = Random(seed);
        let options = SessionOptions {
            backoff: BackoffOptions {
                delay_first_ms: 20,
                delay_max_ms: 500,
                attempts_max: None,
            },
            ..SessionOptions::new("ws://server/v1/ws")
        };
        let session = Session::new(options, random.next());
        let mut wire = Wire::new(session, server, random.next());
        wire.faults = Self::faults(&mut random);
        let mut run = Self {
            wire,
            random,
            queries: queries(),
            subscriptions: Vec::new(),
            paused: Vec::new(),
            subscribed: 0,
            statistics,
        };
        run.wire.input(Input::Connect);
        for _ in 0..=run.random.below(4) {
            run.subscribe();
        }
        run
    }

    fn faults(random: &mut Random) -> Faults {
        match random.below(4) {
            0 => Faults::none(),
            1 => Faults::many(),
            _ => Faults {
                delay_ms_max: random.below(100),
                cut_per_mille: random.below(10),
                notice_ms_max: random.below(5_000),
                refuse_per_mille: random.below(300),
            },
        }
    }

    fn finish(self) -> SimulatedServer {
        let now = self.wire.now();
        let mut server = self.wire.peer;
        self.statistics.overflows += std::mem::take(&mut server.overflows);
        server.begin(now);
        server
    }

    fn all(&mut self) -> Result<(), String> {
        for _ in 0..ROUNDS {
            for _ in 0..=self.random.below(ACTIONS_MAX) {
                self.act();
                let now = self.wire.now();
                self.statistics.segments += self.wire.peer.work_on_segments(now);
                self.process_events()?;
            }
            self.settle()?;
            self.compare()?;
            self.wire.faults = Self::faults(&mut self.random);
        }
        Ok(())
    }

    fn subscribe(&mut self) {
        self.subscribed += 1;
        let query = usize::try_from(self.random.below(self.queries.len() as u64)).unwrap();
        let mut subscribe =
            Subscribe::new(format!("s{}", self.subscribed), self.queries[query].sql);
        let batch_size = 1 + u32::try_from(self.random.below(5)).unwrap();
        subscribe.options = SubscribeOptions {
            batch_size: Some(batch_size),
            // A window has as many rows as its LIMIT, regardless of this option.
            last_rows: self.queries[query].is_window().then_some(1),
            ..SubscribeOptions::default()
        };
        let id = subscribe.id.clone();
        self.subscriptions.push(if self.random.below(2) == 0 {
            subscribe.delivery = Delivery::Rows;
            TrackedSubscription::BySession { id, query }
        } else {
            TrackedSubscription::ByTest(Box::new(Observer::new(id, query)))
        });
        self.wire.input(Input::Subscribe(subscribe));
    }

    fn unsubscribe(&mut self) {
        if self.subscriptions.len() > 1 {
            let at = usize::try_from(self.random.below(self.subscriptions.len() as u64)).unwrap();
            let id = match self.subscriptions.remove(at) {
                TrackedSubscription::BySession { id, .. } => id,
                TrackedSubscription::ByTest(observer) => observer.id,
            };
            self.paused.retain(|paused| *paused != id);
            self.wire.input(Input::Unsubscribe { id });
        }
    }

    fn pause(&mut self) {
        let at = usize::try_from(self.random.below(self.subscriptions.len() as u64)).unwrap();
        let id = match &self.subscriptions[at] {
            TrackedSubscription::BySession { id, .. } => id.clone(),
            TrackedSubscription::ByTest(observer) => observer.id.clone(),
        };
        self.paused.push(id.clone());
        self.wire.input(Input::Pause { id });
    }

    fn act(&mut self) {
        let now = self.wire.now();
        let name = SimulatedTable::ALL[usize::try_from(self.random.below(3)).unwrap()];
        match self.random.below(100) {
            0..60 => {
                // Occasionally writes more than a queue holds.
                let times = if self.random.below(8) == 0 { 12 } else { 1 };
                for _ in 0..times {
                    let changes = 1 + self.random.below(3);
                    self.wire.peer.write(name, changes, now);
                    self.statistics.writes += 1;
                }
            }
            60..76 => {
                let ms = self.random.below(200);
                self.wire.advance_ms(ms);
            }
            76..79 => {
                let ms = self.random.below(20_000);
                self.wire.advance_ms(ms);
            }
            79..85 => {
                self.wire.cut();
                self.statistics.disconnects += 1;
            }
            85..90 => {
                let until = now.plus_ms(self.random.below(3_000));
                self.wire.peer.stall(until);
            }
            90..92 => {
                self.wire.peer.alter(name);
            }
            92..94 => {
                self.wire.peer.purge(name, now, CLOCK_LATE_MS_MAX);
            }
            94..96 => {
                self.wire.peer.restart();
                self.statistics.restarts += 1;
            }
            96..98 => self.pause(),
            98 => self.subscribe(),
            _ => self.unsubscribe(),
        }
    }

    /// Processes the events that the application has received.
    fn process_events(&mut self) -> Result<(), String> {
        let now = self.wire.now();
        for event in self.wire.take_events() {
            let SessionEvent::Subscription { id, event } = event else {
                if let SessionEvent::Failed(error) = event {
                    return Err(format!("the session failed: {error}"));
                }
                continue;
            };
            for shown in &mut self.subscriptions {
                if let TrackedSubscription::ByTest(observer) = shown
                    && observer.id == id
                {
                    let query = &self.queries[observer.query];
                    observer.observe(event, query, now)?;
                    break;
                }
            }
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        self.wire.peer.stall(Millis(0));
        for id in std::mem::take(&mut self.paused) {
            self.wire.input(Input::Resume { id });
        }
        let until = self.wire.now().plus_ms(SETTLE_MS);
        loop {
            if self.wire.now() >= until {
                return Err("the simulation does not become quiescent".to_owned());
            }
            if !self.wire.settle(SETTLE_MS) {
                return Err("does not connect".to_owned());
            }
            self.process_events()?;
            let loaded = self.subscriptions.iter().all(|shown| {
                self.rows(shown)
                    .is_some_and(|rows| rows.status() == LiveStatus::Live)
            });
            // In a row's last millisecond, it has expired on the client but not yet on the server.
            let now = self.wire.now();
            let visible = |at| self.wire.peer.rows(SimulatedTable::Events, at, 0).len();
            let steady = visible(now) == visible(now.plus_ms(1));
            if loaded && steady && !self.wire.peer.is_busy() {
                return Ok(());
            }
        }
    }

    fn rows<'s>(&'s self, shown: &'s TrackedSubscription) -> Option<&'s LiveRows> {
        match shown {
            TrackedSubscription::BySession { id, .. } => self.wire.session.rows(id),
            TrackedSubscription::ByTest(observer) => Some(&observer.rows),
        }
    }

    fn compare(&mut self) -> Result<(), String> {
        let now = self.wire.now();
        for shown in &mut self.subscriptions {
            if let TrackedSubscription::ByTest(observer) = shown {
                observer.rows.expire(now);
            }
        }
        let mut rows_compared = 0;
        for shown in &self.subscriptions {
            let (id, query) = match shown {
                TrackedSubscription::BySession { id, query } => (id, *query),
                TrackedSubscription::ByTest(observer) => (&observer.id, observer.query),
            };
            let query = &self.queries[query];
            let rows = self.rows(shown).ok_or("not subscribed")?;
            let got: Vec<Item> = rows.rows().map(|(_, row)| item(row)).collect();
            let visible = self.wire.peer.rows(query.table, now, 0);
            let expected = query.result(&visible);
            if without_expired(&self.wire.peer, query, now, &expected, got.clone()) != expected {
                return Err(format!(
                    "{id} {}\nshows    {got:?}\ninstead of {expected:?}",
                    query.sql
                ));
            }
            rows_compared += got.len() as u64;
        }
        self.statistics.rows_compared += rows_compared;
        self.statistics.quiet_points += 1;
        self.check_resyncs()
    }

    /// Checks that the reason for each resync actually occurred.
    fn check_resyncs(&mut self) -> Result<(), String> {
        for shown in &mut self.subscriptions {
            let TrackedSubscription::ByTest(observer) = shown else {
                continue;
            };
            let query = &self.queries[observer.query];
            let count = |reason| {
                observer
                    .resyncs
                    .iter()
                    .filter(|seen| **seen == reason)
                    .count()
            };
            // An earlier event counts too, because an interrupted load resumes after its last row, however old that row
            // is.
            let (alters, purges) = self.wire.peer.history(query.table);
            let has_reason = (count(ResyncReason::SchemaChanged) == 0 || alters > 0)
                && (count(ResyncReason::BelowResumeFloor) == 0 || purges > 0)
                && (count(ResyncReason::WindowReloaded) == 0 || query.is_window())
                && count(ResyncReason::AheadOfServer) == 0
                && count(ResyncReason::Unknown) == 0;
            if !has_reason {
                return Err(format!(
                    "{} {}: {:?} after {alters} ALTER and {} purges",
                    observer.id, query.sql, observer.resyncs, purges
                ));
            }
        }
        self.count_resyncs();
        Ok(())
    }

    fn count_resyncs(&mut self) {
        for shown in &self.subscriptions {
            if let TrackedSubscription::ByTest(observer) = shown {
                for reason in &observer.resyncs {
                    let counted = self.statistics.resyncs.entry(format!("{reason:?}"));
                    *counted.or_default() += 1;
                }
            }
        }
    }
}

/// Removes the rows that are visible only because the client's clock lags: expired events whose key has no newer event.
/// Deleted rows must already be gone.
fn without_expired(
    server: &SimulatedServer,
    query: &Query,
    now: Millis,
    expected: &[Item],
    mut shown: Vec<Item>,
) -> Vec<Item> {
    if query.table == SimulatedTable::Events {
        let stored = server.rows(query.table, now, CLOCK_LATE_MS_MAX);
        shown.retain(|item| {
            expected.iter().any(|expected| expected.id == item.id)
                || !stored.iter().any(|(_, stored)| stored == item)
        });
    }
    shown
}

fn item(row: &Row) -> Item {
    let row = row.cells();
    let number = |name: &str| row[name].as_str().map(|text| text.parse().unwrap());
    Item {
        id: number("id").unwrap(),
        room: row["room"].as_str().map(str::to_owned),
        n: number("n"),
    }
}
