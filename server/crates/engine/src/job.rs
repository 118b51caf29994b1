//! Background jobs: flush, compaction, index builds and retention. Jobs change rows and definitions only by proposing
//! commands, like any other writer.

mod cold_tier;
mod indexer;
mod registry;
mod retention;

pub use cold_tier::{ColdTier, JobRequest};
pub(crate) use indexer::Indexer;
pub use registry::{
    Job, JobInfo, JobKind, JobStatus, JobSummary, Jobs, NodeProgress, table_job_parameters,
};
pub(crate) use retention::Retention;
