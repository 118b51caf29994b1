//! Background work. What it finds out goes through propose like everything else.

mod cold_tier;
mod indexer;
mod registry;
mod retention;

pub use cold_tier::{ColdTier, Order};
pub(crate) use indexer::Indexer;
pub use registry::{Job, JobInfo, JobKind, JobStatus, Jobs, table_job_parameters};
pub(crate) use retention::Retention;
