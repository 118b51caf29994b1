//! The inputs of a statement that are fixed before it is planned.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use kalam_arrow_results::with_hidden_type;
use kalam_engine::{IdGenerator, ReadView};
use kalam_model::{Field, Namespace, Timestamp, UserId};
use kalam_sql::routine_results::RoutineResults;
use kalam_sql::{EvalContext, PUBLIC_SCHEMA, RoundedParams, ScanBudget, Zone};

use crate::error::Error;
use crate::output::arrow_conversion::arrow_field;
use crate::resources::fair_budget::RequestReservation;

/// The planner's input for one statement. Unlike `StatementEnv`, it owns its data, so it can move to a planning thread.
#[derive(Clone)]
pub struct StatementContext {
    /// The namespace of unqualified names.
    pub namespace: Namespace,
    pub is_postgres_listener: bool,
    pub time_zone: Zone,
    /// The first characters of the statement's text, for `system.queries`.
    pub sql: String,
    /// The `X-Request-ID` header, by which a client finds its query in `system.queries`.
    pub x_request_id: Option<String>,
    /// The client's address, for the audit log.
    pub client_ip: Option<IpAddr>,
    /// The values of `$1`, `$2`, …
    pub params: Vec<serde_json::Value>,
    /// The numeric parameters that lost precision when the request's JSON was parsed.
    pub rounded: Option<RoundedParams>,
    /// The start of the statement.
    pub now: Timestamp,
    /// The value of `NOW()`.
    pub transaction_start: Timestamp,
    /// The source of generated ids.
    pub ids: IdGenerator,
    /// The state of the database that the statement reads.
    pub read_view: ReadView,
    /// The rows that the earlier writes of the statement's WITH clause have returned.
    pub cte_results: Vec<CteResult>,
    /// The messages of a schedule's run.
    pub batch: Option<CteResult>,
    /// The results of the stored functions that the query calls for each row.
    pub routine_results: Option<Arc<RoutineResults>>,
    /// The memory of the request's syntax trees and plans.
    pub memory: Option<Arc<RequestReservation>>,
    /// The time at which the statement fails with `STATEMENT_TIMEOUT`.
    pub deadline: Instant,
}

impl StatementContext {
    /// Returns the value of `CURRENT_SCHEMA()`. PostgreSQL clients know the default namespace by its alias.
    pub fn current_schema(&self) -> &str {
        let is_aliased = self.is_postgres_listener
            && self
                .read_view
                .catalog
                .public_schema()
                .resolve(PUBLIC_SCHEMA)
                == self.namespace.as_str();
        if is_aliased {
            PUBLIC_SCHEMA
        } else {
            self.namespace.as_str()
        }
    }

    /// Returns the context for evaluating the statement's constants without DataFusion.
    pub fn eval<'a>(&'a self, user: &'a UserId) -> EvalContext<'a> {
        EvalContext {
            now: self.transaction_start,
            user,
            params: &self.params,
            rounded: self.rounded.as_ref(),
            ids: &self.ids,
            routine_results: self.routine_results.as_ref(),
            budget: ScanBudget::new(ScanBudget::TINY),
        }
    }
}

/// The rows that one write of a WITH clause has returned, which the rest of the statement reads as a table.
#[derive(Clone)]
pub struct CteResult {
    pub schema: SchemaRef,
    pub batches: Arc<[RecordBatch]>,
}

impl CteResult {
    pub fn new(fields: &[Field], batches: Vec<RecordBatch>) -> Result<Self, Error> {
        let marked = |field| with_hidden_type(arrow_field(field), field.hidden);
        let schema = Arc::new(Schema::new(Vec::from_iter(fields.iter().map(marked))));
        let batches = (batches.into_iter()).map(|batch| batch.with_schema(Arc::clone(&schema)));
        let batches = batches.collect::<Result<_, _>>().map_err(Error::library)?;
        Ok(Self { schema, batches })
    }

    pub fn has_column(&self, name: &str) -> bool {
        self.schema.column_with_name(name).is_some()
    }
}
