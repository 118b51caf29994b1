//! The list of scenarios, with the workload and the performance targets of each.

use self::Goal::{AtLeast, AtMost};

/// One scenario, as shown by `kalam bench list`.
pub struct Entry {
    pub name: &'static str,
    pub workload: &'static str,
    /// A description of the targets. A target relative to another system can be checked only if that peer takes part.
    pub target: &'static str,
    goals: &'static [Goal],
}

/// A limit on a metric, which a run checks automatically.
pub enum Goal {
    AtMost(&'static str, f64),
    AtLeast(&'static str, f64),
}

impl Goal {
    fn metric(&self) -> &str {
        match self {
            AtMost(metric, _) | AtLeast(metric, _) => metric,
        }
    }

    pub fn is_reached(&self, value: f64) -> bool {
        match *self {
            AtMost(_, bound) => value <= bound,
            AtLeast(_, bound) => value >= bound,
        }
    }
}

const AS_FAST_AS_POSTGRES: Goal = AtLeast("rate / postgres", 1.0);
const FASTER_THAN_POSTGRES: Goal = AtLeast("rate / postgres", 1.5);
const FIVE_TIMES_THE_STACK: Goal = AtLeast("rate / stack", 5.0);

const fn app_query(name: &'static str, workload: &'static str) -> Entry {
    Entry {
        name,
        workload,
        target: "≥ 1.5 × PostgreSQL, ≥ 5 × stack",
        goals: &[FASTER_THAN_POSTGRES, FIVE_TIMES_THE_STACK],
    }
}

const fn scan(name: &'static str, workload: &'static str) -> Entry {
    Entry {
        name,
        workload,
        target: "p50 ≤ 1.5 × PostgreSQL",
        goals: &[AtMost("p50 / postgres", 1.5)],
    }
}

pub const ALL: &[Entry] = &[
    Entry {
        name: "floor",
        workload: "a bare HTTP endpoint that returns the same bytes, 1 and 32 clients",
        target: "none: this is the machine's baseline",
        goals: &[],
    },
    Entry {
        name: "W1",
        workload: "INSERT of a chat row with parameters, relaxed, 32 clients",
        target: "≥ 5 × a Node and PostgreSQL stack, ≤ 0.2 × its CPU",
        goals: &[AtLeast("rate / stack", 5.0), AtMost("CPU / stack", 0.2)],
    },
    Entry {
        name: "W2",
        workload: "the same INSERT over one WebSocket, 64 in flight",
        target: "≥ 2.5 × pgbench async",
        goals: &[],
    },
    Entry {
        name: "W3",
        workload: "INSERT, sync, one client",
        target: "p50 ≤ 0.6 × stack",
        goals: &[AtMost("p50 / stack", 0.6)],
    },
    Entry {
        name: "W4",
        workload: "INSERT, sync, 64 and 128 clients",
        target: "≥ 3.5 × stack, ≥ 1.6 × pgbench",
        goals: &[
            AtLeast("rate / stack", 3.5),
            AtLeast("rate / postgres", 1.6),
        ],
    },
    Entry {
        name: "W5",
        workload: "bulk load in requests of 1,000 rows",
        target: "≥ 3 × COPY of PostgreSQL",
        goals: &[AtLeast("rate / postgres", 3.0)],
    },
    Entry {
        name: "W6",
        workload: "UPDATE by key, INSERT and DELETE by key, 32 clients; UPDATE of a range of 100",
        target: "≤ 0.25 × the stack's CPU; range ≤ 20 µs per row",
        goals: &[AtMost("CPU / stack", 0.25), AtMost("CPU a row [µs]", 20.0)],
    },
    Entry {
        name: "W7",
        workload: "STREAM inserts: single, in batches of 100, and as Arrow",
        target: "≥ 1.3 × W1; memory and disk flat after a TTL",
        goals: &[
            AtLeast("rows/s / W1", 1.3),
            AtMost("RSS ratio", 1.1),
            AtMost("disk ratio", 1.1),
        ],
    },
    Entry {
        name: "W8",
        workload: "W1 into a table with one index, compared with a table without an index",
        target: "≤ 1.5 × its time and its CPU",
        goals: &[AtMost("time ratio", 1.5), AtMost("CPU ratio", 1.5)],
    },
    Entry {
        name: "W9",
        workload: "W1 into a table with one foreign key and one CHECK, compared with a plain table",
        target: "≤ 1.3 × its time and its CPU",
        goals: &[AtMost("time ratio", 1.3), AtMost("CPU ratio", 1.3)],
    },
    Entry {
        name: "T1",
        workload: "transfer between two random accounts in one request, sync, 32 clients",
        target: "≥ PostgreSQL",
        goals: &[AS_FAST_AS_POSTGRES],
    },
    Entry {
        name: "T2",
        workload: "the same as an interactive SERIALIZABLE transaction that also reads a balance",
        target: "≥ PostgreSQL",
        goals: &[AS_FAST_AS_POSTGRES],
    },
    Entry {
        name: "R1",
        workload: "SELECT by key, 1 and 32 clients",
        target: "≥ 4.5 × stack, ≤ 0.2 × its CPU and its p50",
        goals: &[
            AtLeast("rate / stack", 4.5),
            AtMost("CPU / stack", 0.2),
            AtMost("p50 / stack", 0.2),
        ],
    },
    Entry {
        name: "R2",
        workload: "last 50 messages of one of 20,000 conversations, 32 clients",
        target: "≥ 1.5 × PostgreSQL, ≥ 6 × stack, ≤ 0.12 × its CPU",
        goals: &[
            FASTER_THAN_POSTGRES,
            AtLeast("rate / stack", 6.0),
            AtMost("CPU / stack", 0.12),
        ],
    },
    Entry {
        name: "R4",
        workload: "SELECT of 200 and of 10,000 rows, as JSON and as Arrow",
        target: "≥ 1 million rows/s, as Arrow ≥ 1.5 million; ≥ 1.5 × PostgreSQL, ≥ 5 × stack",
        goals: &[
            AtLeast("rows/s", 1e6),
            AtLeast("rows/s as Arrow", 1.5e6),
            FASTER_THAN_POSTGRES,
            FIVE_TIMES_THE_STACK,
        ],
    },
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
    Entry {
        name: "G1",
        workload: "GROUP BY over 10,000 hot rows",
        target: "≤ 5 ms",
        goals: &[],
    },
    Entry {
        name: "S1",
        workload: "latency from INSERT to one subscriber, writing over HTTP and over a WebSocket",
        target: "p50 ≤ 0.15 × stack",
        goals: &[AtMost("p50 / stack", 0.15)],
    },
    Entry {
        name: "S2",
        workload: "fan-out to 100 and 1,000 subscribers",
        target: "≤ 0.5 × stack",
        goals: &[AtMost("p50 / stack", 0.5)],
    },
    Entry {
        name: "S3",
        workload: "fan-out to 10,000 subscribers",
        target: "p50 and p99 ≤ 0.85 × Bun; ≤ 1.5 × the baseline",
        goals: &[],
    },
    Entry {
        name: "S4",
        workload: "10,000 users, each change is delivered to one of them",
        target: "≥ 5 × the stack's deliveries/s, p99 ≤ 10 ms",
        goals: &[AtMost("p99 [ms]", 10.0)],
    },
    Entry {
        name: "S5",
        workload: "10,000 distinct filters on one table, compared with one filter per socket",
        target: "≤ 1.2 × the CPU of one filter per socket",
        goals: &[AtMost("CPU ratio", 1.2)],
    },
    Entry {
        name: "S6",
        workload: "connect, authenticate, subscribe, 1,000 initial rows; resume",
        target: "≤ 0.5 × stack",
        goals: &[],
    },
    Entry {
        name: "S7",
        workload: "10,000 clients reconnect concurrently",
        target: "all live within 2 s, RSS back within 10 %",
        goals: &[AtMost("all live [ms]", 2_000.0), AtMost("RSS ratio", 1.1)],
    },
    Entry {
        name: "S8",
        workload: "a message under row-level security: 1,000 subscribers in 200 of 100,000 rooms each",
        target: "≤ 1.3 × the CPU without policies",
        goals: &[AtMost("CPU ratio", 1.3)],
    },
    Entry {
        name: "S9",
        workload: "a message in a room with 1,000 live unread counters",
        target: "p50 ≤ 5 × a plain fan-out",
        goals: &[AtMost("p50 ratio", 5.0)],
    },
    Entry {
        name: "S10",
        workload: "an answer of 5,000 characters, streamed to a subscriber in 300 appends",
        target: "bytes received ≤ 10 × its length",
        goals: &[AtMost("bytes / length", 10.0)],
    },
    Entry {
        name: "M1",
        workload: "memory of an idle socket with one subscription, 18,000 sockets",
        target: "≤ 4 KB",
        goals: &[AtMost("bytes/socket", 4_096.0), AtMost("idle CPU [%]", 1.0)],
    },
    Entry {
        name: "M2",
        workload: "memory of an additional subscription, with identical and with distinct SQL",
        target: "≤ 350 bytes",
        goals: &[AtMost("bytes/subscription", 350.0)],
    },
    Entry {
        name: "M3",
        workload: "memory after a million rows and three rounds of opening and closing 18,000 sockets",
        target: "≤ 1.15 × the first round",
        goals: &[AtMost("RSS ratio", 1.15)],
    },
    Entry {
        name: "X1",
        workload: "a chat: 1,000 users, 100 conversations; each message is followed by a read of the last 50",
        target: "≥ 5 × the stack's messages/s at p99 < 100 ms; memory flat",
        goals: &[
            AtLeast("rate / stack", 5.0),
            AtMost("p99 [ms]", 100.0),
            AtMost("RSS ratio", 1.15),
        ],
    },
    Entry {
        name: "X2",
        workload: "an hour of mixed traffic: a million accounts, and a million subscriptions on 18,000 sockets",
        target: "every delivery arrives once; RSS ≤ 2 GiB; the last ten minutes ≤ 1.2 × the second ten",
        goals: &[
            AtMost("RSS peak [MiB]", 2_048.0),
            AtMost("RSS ratio", 1.2),
            AtMost("p99 ratio", 1.2),
        ],
    },
    Entry {
        name: "C1",
        workload: "INSERT and UPDATE on the leader of three nodes, one client",
        target: "p50 ≤ 0.7 × etcd",
        goals: &[AtMost("p50 / etcd", 0.7)],
    },
    Entry {
        name: "C2",
        workload: "the same with 256 clients",
        target: "≥ 2.5 × etcd, ≤ 0.4 × its CPU over all nodes",
        goals: &[AtLeast("rate / etcd", 2.5), AtMost("CPU / etcd", 0.4)],
    },
    Entry {
        name: "C3",
        workload: "from killing or suspending the leader to the first acknowledged write",
        target: "p50 ≤ 0.5 × etcd; no acknowledged write is lost",
        goals: &[AtMost("p50 / etcd", 0.5)],
    },
    Entry {
        name: "C4",
        workload: "W4 and R1 on a leader and on a follower, against a single node",
        target: "none: this is the cost of replication",
        goals: &[],
    },
    Entry {
        name: "C5",
        workload: "an idle cluster: memory and CPU per node",
        target: "none",
        goals: &[],
    },
    Entry {
        name: "C6",
        workload: "per-user writes on six nodes against three, with 32 groups",
        target: "CPU ≤ 1.4 × one group; CPU and disk per node ≤ 0.6 × three nodes",
        goals: &[
            AtMost("CPU / not split", 1.4),
            AtMost("CPU / three nodes", 0.6),
            AtMost("disk / three nodes", 0.6),
        ],
    },
    Entry {
        name: "C7",
        workload: "requests and sockets through a node without a replica",
        target: "p50 ≤ 2 × a follower",
        goals: &[AtMost("p50 / follower", 2.0)],
    },
    Entry {
        name: "C8",
        workload: "32 idle groups against a cluster that is not split",
        target: "CPU ≤ 2 × one group",
        goals: &[AtMost("CPU / one group", 2.0)],
    },
    Entry {
        name: "K1",
        workload: "a webhook sink drains the backlog of 1,000 users",
        target: "≥ 0.5 × a bare HTTP client",
        goals: &[AtLeast("rate / bare client", 0.5)],
    },
    Entry {
        name: "K2",
        workload: "a Kafka sink drains a backlog, and then follows W1",
        target: "≥ 99 % delivered when the writes end",
        goals: &[AtLeast("delivered / written", 0.99)],
    },
    Entry {
        name: "I1",
        workload: "time to first response: empty, 1,000 tables, 10,000 users",
        target: "≤ 25 ms; ≤ 60 ms; ≤ 3 s with a million users",
        goals: &[
            AtMost("start [ms]", 25.0),
            AtMost("start with tables [ms]", 60.0),
        ],
    },
    Entry {
        name: "I2",
        workload: "an idle server: memory and CPU",
        target: "≤ 24 MB, ≤ 0.1 %",
        goals: &[AtMost("RSS [MiB]", 24.0), AtMost("CPU [%]", 0.1)],
    },
    Entry {
        name: "I3",
        workload: "sizes of the binaries",
        target: "dist: server ≤ 45 MB, shell ≤ 12 MB",
        goals: &[AtMost("server [MiB]", 45.0), AtMost("shell [MiB]", 12.0)],
    },
    Entry {
        name: "D1",
        workload: "disk usage per row in bytes, including its key",
        target: "≤ 155",
        goals: &[AtMost("bytes a row", 155.0)],
    },
    Entry {
        name: "L1",
        workload: "kalam --version; kalam -c 'SELECT 1'; start to prompt",
        target: "≤ 0.15 × and ≤ 0.3 × psql; ≤ 30 ms",
        goals: &[
            AtMost("p50 / psql --version", 0.15),
            AtMost("p50 / psql -c 'SELECT 1'", 0.3),
            AtMost("start to prompt [ms]", 30.0),
        ],
    },
];

/// Returns the target for a metric, if it has one.
pub fn goal(scenario: &str, metric_name: &str) -> Option<&'static Goal> {
    let entry = ALL.iter().find(|entry| entry.name == scenario)?;
    entry.goals.iter().find(|goal| goal.metric() == metric_name)
}

pub fn exists(name: &str) -> bool {
    ALL.iter()
        .any(|entry| entry.name.eq_ignore_ascii_case(name))
}
