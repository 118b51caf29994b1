//! The list of scenarios, with the workload and the performance targets of each.

/// One scenario, as shown by `kalam bench list`.
pub struct Entry {
    pub name: &'static str,
    pub workload: &'static str,
    /// A description of the targets. A target relative to another system can be checked only if that peer takes part.
    pub target: &'static str,
    goals: &'static [Goal],
}

/// A target that a run checks automatically.
pub struct Goal {
    metric: &'static str,
    bound: Bound,
}

/// The limit that a metric must meet.
enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

impl Goal {
    const fn at_most(metric: &'static str, bound: f64) -> Self {
        Self {
            metric,
            bound: Bound::AtMost(bound),
        }
    }

    const fn at_least(metric: &'static str, bound: f64) -> Self {
        Self {
            metric,
            bound: Bound::AtLeast(bound),
        }
    }

    pub fn is_reached(&self, value: f64) -> bool {
        match self.bound {
            Bound::AtMost(bound) => value <= bound,
            Bound::AtLeast(bound) => value >= bound,
        }
    }
}

const fn entry(name: &'static str, workload: &'static str, target: &'static str) -> Entry {
    Entry {
        name,
        workload,
        target,
        goals: &[],
    }
}

const fn with_goals(entry: Entry, goals: &'static [Goal]) -> Entry {
    Entry { goals, ..entry }
}

const AS_FAST_AS_POSTGRES: Goal = Goal::at_least("rate / postgres", 1.0);
const FASTER_THAN_POSTGRES: Goal = Goal::at_least("rate / postgres", 1.5);
const FIVE_TIMES_THE_STACK: Goal = Goal::at_least("rate / stack", 5.0);

const fn app_query(name: &'static str, workload: &'static str) -> Entry {
    with_goals(
        entry(name, workload, "≥ 1.5 × PostgreSQL, ≥ 5 × stack"),
        &[FASTER_THAN_POSTGRES, FIVE_TIMES_THE_STACK],
    )
}

const fn scan(name: &'static str, workload: &'static str) -> Entry {
    const GOALS: &[Goal] = &[Goal::at_most("p50 / postgres", 1.5)];
    with_goals(entry(name, workload, "p50 ≤ 1.5 × PostgreSQL"), GOALS)
}

pub const ALL: &[Entry] = &[
    entry(
        "floor",
        "a bare HTTP endpoint that returns the same bytes, 1 and 32 clients",
        "none: this is the machine's baseline",
    ),
    with_goals(
        entry(
            "W1",
            "INSERT of a chat row with parameters, relaxed, 32 clients",
            "≥ 5 × a Node and PostgreSQL stack, ≤ 0.2 × its CPU",
        ),
        &[
            Goal::at_least("rate / stack", 5.0),
            Goal::at_most("CPU / stack", 0.2),
        ],
    ),
    entry(
        "W2",
        "the same INSERT over one WebSocket, 64 in flight",
        "≥ 2.5 × pgbench async",
    ),
    with_goals(
        entry("W3", "INSERT, sync, one client", "p50 ≤ 0.6 × stack"),
        &[Goal::at_most("p50 / stack", 0.6)],
    ),
    with_goals(
        entry(
            "W4",
            "INSERT, sync, 64 and 128 clients",
            "≥ 3.5 × stack, ≥ 1.6 × pgbench",
        ),
        &[
            Goal::at_least("rate / stack", 3.5),
            Goal::at_least("rate / postgres", 1.6),
        ],
    ),
    with_goals(
        entry(
            "W5",
            "bulk load in requests of 1,000 rows",
            "≥ 3 × COPY of PostgreSQL",
        ),
        &[Goal::at_least("rate / postgres", 3.0)],
    ),
    with_goals(
        entry(
            "W6",
            "UPDATE by key, INSERT and DELETE by key, 32 clients; UPDATE of a range of 100",
            "≤ 0.25 × the stack's CPU; range ≤ 20 µs per row",
        ),
        &[
            Goal::at_most("CPU / stack", 0.25),
            Goal::at_most("CPU a row [µs]", 20.0),
        ],
    ),
    with_goals(
        entry(
            "W7",
            "STREAM inserts, single and in batches of 100",
            "≥ 1.3 × W1; memory and disk flat after a TTL",
        ),
        &[
            Goal::at_least("rows/s / W1", 1.3),
            Goal::at_most("RSS ratio", 1.1),
            Goal::at_most("disk ratio", 1.1),
        ],
    ),
    with_goals(
        entry(
            "W8",
            "W1 into a table with one index, compared with a table without an index",
            "≤ 1.5 × its time and its CPU",
        ),
        &[
            Goal::at_most("time ratio", 1.5),
            Goal::at_most("CPU ratio", 1.5),
        ],
    ),
    with_goals(
        entry(
            "W9",
            "W1 into a table with one foreign key and one CHECK, compared with a plain table",
            "≤ 1.3 × its time and its CPU",
        ),
        &[
            Goal::at_most("time ratio", 1.3),
            Goal::at_most("CPU ratio", 1.3),
        ],
    ),
    with_goals(
        entry(
            "T1",
            "transfer between two random accounts in one request, sync, 32 clients",
            "≥ PostgreSQL",
        ),
        &[AS_FAST_AS_POSTGRES],
    ),
    with_goals(
        entry(
            "T2",
            "the same as an interactive SERIALIZABLE transaction that also reads a balance",
            "≥ PostgreSQL",
        ),
        &[AS_FAST_AS_POSTGRES],
    ),
    with_goals(
        entry(
            "R1",
            "SELECT by key, 1 and 32 clients",
            "≥ 4.5 × stack, ≤ 0.2 × its CPU and its p50",
        ),
        &[
            Goal::at_least("rate / stack", 4.5),
            Goal::at_most("CPU / stack", 0.2),
            Goal::at_most("p50 / stack", 0.2),
        ],
    ),
    with_goals(
        entry(
            "R2",
            "last 50 messages of one of 20,000 conversations, 32 clients",
            "≥ 1.5 × PostgreSQL, ≥ 6 × stack, ≤ 0.12 × its CPU",
        ),
        &[
            FASTER_THAN_POSTGRES,
            Goal::at_least("rate / stack", 6.0),
            Goal::at_most("CPU / stack", 0.12),
        ],
    ),
    with_goals(
        entry(
            "R4",
            "SELECT of 200 and of 10,000 rows, as JSON and as Arrow",
            "≥ 1 million rows/s, as Arrow ≥ 1.5 million; ≥ 1.5 × PostgreSQL, ≥ 5 × stack",
        ),
        &[
            Goal::at_least("rows/s", 1e6),
            Goal::at_least("rows/s as Arrow", 1.5e6),
            FASTER_THAN_POSTGRES,
            FIVE_TIMES_THE_STACK,
        ],
    ),
    app_query(
        "R5",
        "open to-dos for one of 20,000 users through an index, 32 clients",
    ),
    app_query(
        "R6",
        "newest 50 messages of one of 20,000 rooms by time through an index, 32 clients",
    ),
    app_query("R7", "the same, joined with their authors"),
    scan(
        "R8",
        "a filter without an index over all hot rows, one client",
    ),
    scan("R9", "count(*) over the same rows"),
    entry("G1", "GROUP BY over 10,000 hot rows", "≤ 5 ms"),
    with_goals(
        entry(
            "S1",
            "latency from INSERT to one subscriber, writing over HTTP and over a WebSocket",
            "p50 ≤ 0.15 × stack",
        ),
        &[Goal::at_most("p50 / stack", 0.15)],
    ),
    with_goals(
        entry(
            "S2",
            "fan-out to 100 and 1,000 subscribers",
            "≤ 0.5 × stack",
        ),
        &[Goal::at_most("p50 / stack", 0.5)],
    ),
    entry(
        "S3",
        "fan-out to 10,000 subscribers",
        "p50 and p99 ≤ 0.85 × Bun; ≤ 1.5 × the baseline",
    ),
    with_goals(
        entry(
            "S4",
            "10,000 users, each change is delivered to one of them",
            "≥ 5 × the stack's deliveries/s, p99 ≤ 10 ms",
        ),
        &[Goal::at_most("p99 [ms]", 10.0)],
    ),
    with_goals(
        entry(
            "S5",
            "10,000 distinct filters on one table, compared with one filter per socket",
            "≤ 1.2 × the CPU of one filter per socket",
        ),
        &[Goal::at_most("CPU ratio", 1.2)],
    ),
    entry(
        "S6",
        "connect, authenticate, subscribe, 1,000 initial rows; resume",
        "≤ 0.5 × stack",
    ),
    with_goals(
        entry(
            "S7",
            "10,000 clients reconnect concurrently",
            "all live within 2 s, RSS back within 10 %",
        ),
        &[
            Goal::at_most("all live [ms]", 2_000.0),
            Goal::at_most("RSS ratio", 1.1),
        ],
    ),
    with_goals(
        entry(
            "S8",
            "a message under row-level security: 1,000 subscribers in 200 of 100,000 rooms each",
            "≤ 1.3 × the CPU without policies",
        ),
        &[Goal::at_most("CPU ratio", 1.3)],
    ),
    with_goals(
        entry(
            "S9",
            "a message in a room with 1,000 live unread counters",
            "p50 ≤ 5 × a plain fan-out",
        ),
        &[Goal::at_most("p50 ratio", 5.0)],
    ),
    with_goals(
        entry(
            "S10",
            "an answer of 5,000 characters, streamed to a subscriber in 300 appends",
            "bytes received ≤ 10 × its length",
        ),
        &[Goal::at_most("bytes / length", 10.0)],
    ),
    with_goals(
        entry(
            "M1",
            "memory of an idle socket with one subscription, 18,000 sockets",
            "≤ 4 KB",
        ),
        &[
            Goal::at_most("bytes/socket", 4_096.0),
            Goal::at_most("idle CPU [%]", 1.0),
        ],
    ),
    with_goals(
        entry(
            "M2",
            "memory of an additional subscription, with identical and with distinct SQL",
            "≤ 350 bytes",
        ),
        &[Goal::at_most("bytes/subscription", 350.0)],
    ),
    with_goals(
        entry(
            "M3",
            "memory after a million rows and three rounds of opening and closing 18,000 sockets",
            "≤ 1.15 × the first round",
        ),
        &[Goal::at_most("RSS ratio", 1.15)],
    ),
    with_goals(
        entry(
            "X1",
            "a chat: 1,000 users, 100 conversations; each message is followed by a read of the last 50",
            "≥ 5 × the stack's messages/s at p99 < 100 ms; memory flat",
        ),
        &[
            Goal::at_least("rate / stack", 5.0),
            Goal::at_most("p99 [ms]", 100.0),
            Goal::at_most("RSS ratio", 1.15),
        ],
    ),
    with_goals(
        entry(
            "C1",
            "INSERT on the leader of three nodes, one client",
            "p50 ≤ 0.7 × etcd",
        ),
        &[Goal::at_most("p50 / etcd", 0.7)],
    ),
    with_goals(
        entry(
            "C2",
            "the same with 256 clients",
            "≥ 2.5 × etcd, ≤ 0.4 × its CPU over all nodes",
        ),
        &[
            Goal::at_least("rate / etcd", 2.5),
            Goal::at_most("CPU / etcd", 0.4),
        ],
    ),
    with_goals(
        entry(
            "C3",
            "from killing or suspending the leader to the first acknowledged write",
            "p50 ≤ 0.5 × etcd; no acknowledged write is lost",
        ),
        &[Goal::at_most("p50 / etcd", 0.5)],
    ),
    entry(
        "C4",
        "W4 and R1 on a leader and on a follower, against a single node",
        "none: this is the cost of replication",
    ),
    entry("C5", "an idle cluster: memory and CPU per node", "none"),
    with_goals(
        entry(
            "C6",
            "per-user writes on six nodes against three, with 32 groups",
            "CPU and disk per node ≤ 0.6 × three nodes",
        ),
        &[
            Goal::at_most("CPU / three nodes", 0.6),
            Goal::at_most("disk / three nodes", 0.6),
        ],
    ),
    with_goals(
        entry(
            "C7",
            "requests and sockets through a node without a replica",
            "p50 ≤ 2 × a follower",
        ),
        &[Goal::at_most("p50 / follower", 2.0)],
    ),
    with_goals(
        entry(
            "C8",
            "32 idle groups against a cluster that is not split",
            "CPU ≤ 2 × one group",
        ),
        &[Goal::at_most("CPU / one group", 2.0)],
    ),
    with_goals(
        entry(
            "K1",
            "a webhook sink drains the backlog of 1,000 users",
            "≥ 0.5 × a bare HTTP client",
        ),
        &[Goal::at_least("rate / bare client", 0.5)],
    ),
    with_goals(
        entry(
            "K2",
            "a Kafka sink drains a backlog, and then follows W1",
            "≥ 99 % delivered when the writes end",
        ),
        &[Goal::at_least("delivered / written", 0.99)],
    ),
    with_goals(
        entry(
            "I1",
            "time to first response: empty, 1,000 tables, 10,000 users",
            "≤ 25 ms; ≤ 60 ms; ≤ 3 s with a million users",
        ),
        &[
            Goal::at_most("start [ms]", 25.0),
            Goal::at_most("start with tables [ms]", 60.0),
        ],
    ),
    with_goals(
        entry("I2", "an idle server: memory and CPU", "≤ 24 MB, ≤ 0.1 %"),
        &[
            Goal::at_most("RSS [MiB]", 24.0),
            Goal::at_most("CPU [%]", 0.1),
        ],
    ),
    with_goals(
        entry(
            "I3",
            "sizes of the binaries",
            "dist: server ≤ 45 MB, shell ≤ 12 MB",
        ),
        &[
            Goal::at_most("server [MiB]", 45.0),
            Goal::at_most("shell [MiB]", 12.0),
        ],
    ),
    with_goals(
        entry(
            "D1",
            "disk usage per row in bytes, including its key",
            "≤ 155",
        ),
        &[Goal::at_most("bytes a row", 155.0)],
    ),
    with_goals(
        entry(
            "L1",
            "kalam --version; kalam -c 'SELECT 1'; start to prompt",
            "≤ 0.15 × and ≤ 0.3 × psql; ≤ 30 ms",
        ),
        &[
            Goal::at_most("p50 / psql --version", 0.15),
            Goal::at_most("p50 / psql -c 'SELECT 1'", 0.3),
            Goal::at_most("start to prompt [ms]", 30.0),
        ],
    ),
];

/// Returns the target for a metric, if it has one.
pub fn goal(scenario: &str, metric_name: &str) -> Option<&'static Goal> {
    let entry = ALL.iter().find(|entry| entry.name == scenario)?;
    entry.goals.iter().find(|goal| goal.metric == metric_name)
}

pub fn exists(name: &str) -> bool {
    ALL.iter()
        .any(|entry| entry.name.eq_ignore_ascii_case(name))
}
