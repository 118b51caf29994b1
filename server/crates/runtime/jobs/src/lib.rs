//! Background jobs: flush, compaction, index builds and retention. Jobs change rows and definitions only by proposing
//! commands, like any other writer.
//!
//! Start reading at [`ColdTier`]. The modules are layers, listed from top to bottom. A module may use only the modules
//! below it, and a test checks the code against this table.
//!
//! | Module | Purpose |
//! |---|---|
//! | `cold_tier` | Flushes and compacts slices, and maintains the files in storages. |
//! | `indexer` | Builds indexes, adds their deferred entries and removes their stale entries. |
//! | `retention` | Removes expired data. |
//! | `registry` | The list of jobs since startup, for `system.jobs` and KILL JOB. |
//! | `job_proposer` | Proposes a job's commands in the term in which the job planned them. |

mod cold_tier;
mod indexer;
mod job_proposer;
mod registry;
mod retention;

pub use cold_tier::{ColdTier, JobRequest};
pub use indexer::Indexer;
pub use registry::{
    Job, JobInfo, JobKind, JobStatus, JobSummary, Jobs, NodeProgress, table_job_parameters,
};
pub use retention::Retention;
