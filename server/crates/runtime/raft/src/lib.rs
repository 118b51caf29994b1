//! Replication with openraft: the `Proposer` and the `Cluster` of a node that is a cluster member.
//!
//! ```text
//! propose ─> send_queue ─> leader's log ─> followers' logs ─> state_machine ─> Live::committed
//!    ▲                                                              │
//!    └────────────── the node that proposed finds its entry ────────┘
//! ```
//!
//! Only `host` uses sockets, threads and the clock. The other modules get them from an [`Environment`], so a whole
//! cluster can run in a deterministic simulation. The engine's threads for drafts of large writes are an exception, but no
//! result depends on them.
//!
//! The modules are layers, listed from top to bottom. A module may use only the modules below it, and a test checks the
//! code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `host` | Runs a node in a real process: its threads, its port and TLS. |
//! | `recover_single` | Turns a member's database into a single node's. |
//! | `endpoint` | Forms or joins a cluster, and accepts the connections of other nodes. |
//! | `replica` | A running member: its Raft groups, proposals, linearizable reads, calls, membership changes and log retention. |
//! | `transport` | Links and connections to other nodes, the messages on them, and openraft's network traits. |
//! | `state_machine` | Applies committed entries, and takes and installs snapshots. |
//! | `log` | The Raft log and the vote, in RocksDB. |
//! | `send_queue` | This node's commands, from their submission until they are applied. |
//! | `environment` | The trait for everything that is not deterministic. |
//! | `records` | The formats on disk and on the wire. |
//! | `types` | The openraft types of this crate. |
//! | `proposal` | The commands of one log entry, and their origin. |
//! | `watched` | A shared value whose changes can be awaited. |
//! | `options` | The settings of a member, and the timeouts that follow from them. |
//! | `error` | The error type of this crate. |

mod endpoint;
mod environment;
mod error;
mod host;
mod log;
mod options;
mod proposal;
mod records;
mod recover_single;
mod replica;
mod send_queue;
mod state_machine;
mod transport;
mod types;
mod watched;

pub use endpoint::{Discovery, Endpoint};
pub use environment::{Environment, InjectedBug};
pub use error::Error;
pub use host::Host;
pub use options::{ClusterOptions, Secrets};
pub use proposal::Proposal;
pub use recover_single::Recovered;
pub use replica::Replica;
