//! The replay list of an interactive transaction: everything that is needed to run its statements again, on any node.

use std::hash::Hasher as _;
use std::sync::Arc;

use kalam_engine::DrawnIds;
use kalam_link_core::{ErrorCode, SeqId};
use kalam_model::{Caller, Namespace, Scope, TableNumber, Timestamp};
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::{Error, ResultBudget};
use kalam_sql::RoundedParams;
use kalam_sql::parse::transaction::TransactionModes;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use twox_hash::XxHash64;

use super::input_rows::InputRows;
use super::request_settings::RequestSettings;
use super::statement_env::StatementEnv;

/// The size above which a replay list is discarded. The first conflict is then final.
const LIST_BYTES_MAX: usize = 16 << 20;

/// The statements that ran on a transaction's kept snapshot, and all of its savepoint statements.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReplayList {
    /// The modes of BEGIN.
    pub modes: TransactionModes,
    /// `None` after the replay list has outgrown its limit.
    entries: Option<Vec<ReplayEntry>>,
    bytes: usize,
    /// The slices that the statements have truncated, even if that was rolled back.
    pub truncations: Vec<Truncation>,
}

/// A truncated slice. A replay fails if it has changed after `as_of`, because TRUNCATE would then delete later writes.
#[derive(Clone, Serialize, Deserialize)]
pub struct Truncation {
    pub table: TableNumber,
    pub scope: Scope,
    pub as_of: SeqId,
}

/// One statement with its inputs and its outcome.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReplayEntry {
    /// The impersonated caller, if the statement is EXECUTE AS USER.
    pub caller: Caller,
    pub namespace: Namespace,
    pub sql: String,
    pub params: Vec<Json>,
    pub rounded: Option<RoundedParams>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input_rows: Option<Arc<InputRows>>,
    pub settings: RequestSettings,
    pub result_budget: ResultBudget,
    pub now: Timestamp,
    pub ids: DrawnIds,
    pub outcome: StatementOutcome,
}

/// The outcome of a statement, as the client has seen it.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatementOutcome {
    /// A hash of the row count and the rows.
    Result(u64),
    Failure(ErrorCode),
}

impl ReplayList {
    pub const fn new(modes: TransactionModes) -> Self {
        Self {
            modes,
            entries: Some(Vec::new()),
            bytes: 0,
            truncations: Vec::new(),
        }
    }

    /// Returns the entries, or `None` if the transaction cannot be replayed.
    pub fn entries(&self) -> Option<&[ReplayEntry]> {
        self.entries.as_deref()
    }

    pub const fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the statement of `env`, which uses the first `parameters` parameters of its request.
    pub fn record(&mut self, env: &StatementEnv<'_>, parameters: usize, outcome: StatementOutcome) {
        let Some(entries) = &mut self.entries else {
            return;
        };
        let params = env.params.get(..parameters).unwrap_or(env.params);
        let ids = env.ids.take_drawn();
        // Entries share the connection's settings until they change.
        let new_settings = (env.caller.settings.iter()).filter(|own| {
            let previous = entries
                .last()
                .and_then(|last| last.caller.settings.as_ref());
            previous.is_none_or(|previous| !Arc::ptr_eq(previous, own))
        });
        let settings_bytes: usize = new_settings
            .flat_map(|own| own.iter())
            .map(|(name, value)| 2 * size_of::<String>() + name.len() + value.len())
            .sum();
        self.bytes += size_of::<ReplayEntry>()
            + settings_bytes
            + env.input_bytes()
            + params.iter().map(json_bytes).sum::<usize>()
            + ids.memory_bytes();
        if self.bytes > LIST_BYTES_MAX {
            (self.entries, self.bytes) = (None, 0);
            return;
        }
        entries.push(ReplayEntry {
            caller: env.caller.clone(),
            namespace: env.namespace.clone(),
            sql: env.sql.to_owned(),
            params: params.to_vec(),
            rounded: env.meta.rounded.cloned(),
            input_rows: env.meta.input_rows.cloned(),
            settings: env.meta.settings,
            result_budget: env.result_budget,
            now: env.now,
            ids,
            outcome,
        });
    }
}

impl StatementOutcome {
    /// Returns `None` for an error that tells the client nothing about the rows, such as a timeout or an unknown name.
    /// The transaction rolls back past such a statement, so a replay skips it.
    pub fn of(result: &Result<StatementResult, Error>) -> Option<Self> {
        match result {
            Ok(result) => {
                let mut hasher = XxHash64::with_seed(result.row_count);
                hasher.write(
                    result
                        .rows
                        .as_ref()
                        .map_or("", |rows| rows.get())
                        .as_bytes(),
                );
                Some(Self::Result(hasher.finish()))
            }
            Err(Error::Killed) => None,
            Err(error) => match error.code() {
                code @ (ErrorCode::ConstraintViolation
                | ErrorCode::SqlExecutionError
                | ErrorCode::PermissionDenied) => Some(Self::Failure(code)),
                _ => None,
            },
        }
    }
}

fn json_bytes(value: &Json) -> usize {
    size_of::<Json>()
        + match value {
            Json::String(text) => text.len(),
            Json::Array(items) => items.iter().map(json_bytes).sum(),
            Json::Object(fields) => fields
                .iter()
                .map(|(name, value)| size_of::<String>() + name.len() + json_bytes(value))
                .sum(),
            Json::Null | Json::Bool(_) | Json::Number(_) => 0,
        }
}
