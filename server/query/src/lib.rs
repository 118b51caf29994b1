//! SQL in, results out: parsing, rights, routing, planning and the conditional writes.
//!
//! Reads and writes by primary key go straight to the engine ([`point`]), and so do plain queries of few rows ([`direct`]);
//! everything else is planned by DataFusion. This is the only crate that knows DataFusion.

mod api_keys;
mod cache;
mod call;
mod clauses;
mod cold_tier;
mod context;
mod ddl;
mod direct;
mod dml;
mod due_audit;
mod encode;
mod error;
mod executor;
mod functions;
mod ids;
mod limits;
mod live;
mod memory;
mod names;
mod params;
mod plan_cache;
mod planning;
mod point;
mod pushdown;
mod read;
mod requests;
mod resolve;
mod result;
mod saved_queries;
mod scan;
mod select;
mod server_facts;
mod syntax;
mod system;
mod table;
mod ties;
mod topics;
mod transaction;
mod unsent;
mod users;
mod value;
mod visible;
mod written;

pub use call::{RequestMeta, WsOrigin};
pub use encode::ndjson_rows;
pub use error::Error;
pub use executor::{Executor, Outcome, RowStream};
pub use kalam_sql::RoundedParams;
pub use limits::Limits;
pub use result::{EncodedColumns, EncodedRows};
pub use server_facts::{LogLine, MetricsSample, Recent, ServerFacts, SettingRow};
pub use unsent::Unsent;
pub use written::{rounded_params, write_out_rounded};
