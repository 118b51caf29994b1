//! A statement with its parameter types, and the cache through which connections share prepared statements.

use std::sync::{Arc, OnceLock, Weak};

use kalam_engine::Catalog;
use kalam_executor::{RequestReservation, ScriptHandle};
use kalam_link_core::statements::split;
use kalam_model::{Field, Role};
use kalam_sql::{CODE_BYTES_MAX, STATEMENTS_MAX};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use serde_json::Value as Json;

use super::client::Client;
use super::query_error;
use super::setval::SetvalQuery;
use crate::catalog::CatalogQuery;
use crate::protocol::command::{Action, Command};
use crate::protocol::parameters::{Parameter, with_casts};
use crate::protocol::types::Column;
use crate::protocol::{ColumnNames, Error, Formats, Oid, Output, rewrite};

/// The longest text that is cached.
const CACHED_SQL_BYTES_MAX: usize = 32 << 10;
/// The estimated size of a statement without its text and parameters.
const STATEMENT_BYTES: usize = 1 << 10;
/// The longest text with casts that a statement keeps. It counts as part of the estimated size.
const CAST_SQL_BYTES_MAX: usize = STATEMENT_BYTES / 2;

/// One classified statement. It holds no user or session state.
pub(super) struct Statement {
    pub sql: String,
    /// The client's text, if it differs from `sql`.
    original: Option<String>,
    /// The number of characters before the statement in the client's message. The query of a COPY has none.
    start: Option<usize>,
    pub command: Command,
    pub catalog_query: Option<Arc<CatalogQuery>>,
    /// If set, `catalog_query` only describes the result.
    pub setval: Option<Box<SetvalQuery>>,
    pub parameters: Vec<Parameter>,
    /// The text with the casts of its parameters, if all executions need the same casts.
    cast_sql: OnceLock<String>,
    pub script: ScriptHandle,
    names: ColumnNames,
    /// The fields of the first result with their columns, which later results usually repeat.
    first_result: OnceLock<(Vec<Field>, Arc<[Column]>)>,
    /// The RowDescription of those columns in the text format. Many clients request it with every execution.
    first_description: OnceLock<Box<[u8]>>,
    /// The memory that is reserved while any connection has prepared the statement.
    memory: Mutex<Weak<RequestReservation>>,
}

impl Statement {
    /// Splits and classifies the text of a message. An empty text has one empty statement.
    pub fn split(text: &str, bytes_max: usize) -> Result<Vec<Self>, Error> {
        if text.len() > bytes_max {
            return Err(query_error(kalam_executor::Error::SqlTooLarge {
                bytes: text.len(),
                bytes_max,
            }));
        }
        let mut statements = Vec::with_capacity(1);
        let (mut bytes, mut characters) = (0, 0);
        for statement in split(text) {
            if statements.len() == STATEMENTS_MAX {
                return Err(kalam_sql::Error::TooMany {
                    what: "statements in one request",
                    max: STATEMENTS_MAX,
                }
                .into());
            }
            if statement.code_bytes > CODE_BYTES_MAX {
                return Err(kalam_sql::Error::TooLong {
                    max: CODE_BYTES_MAX,
                }
                .into());
            }
            characters += text[bytes..statement.start].chars().count();
            bytes = statement.start;
            statements.push(Self::new(statement.text, Some(characters))?);
        }
        if statements.is_empty() {
            statements.push(Self::new("", None)?);
        }
        Ok(statements)
    }

    pub fn new(text: &str, start: Option<usize>) -> Result<Self, Error> {
        let sql = rewrite::postgres_syntax(text);
        let command = Command::of(&sql).map_err(|error| error.located(&sql, text, start))?;
        let mut catalog_query = if command.keywords == "SELECT" {
            CatalogQuery::parse(text, &sql)?.map(Arc::new)
        } else {
            None
        };
        let setval = (catalog_query.is_none() && command.parameters == 0)
            .then(|| SetvalQuery::parse(&sql))
            .flatten()
            .map(Box::new);
        if let Some(call) = setval.as_ref().map(|setval| setval.call("NULL", "NULL")) {
            catalog_query = CatalogQuery::parse(&call, &call)?.map(Arc::new);
        }
        Ok(Self {
            setval,
            original: (sql != text).then(|| text.to_owned()),
            start,
            sql,
            command,
            catalog_query,
            parameters: Vec::new(),
            cast_sql: OnceLock::new(),
            script: ScriptHandle::default(),
            names: ColumnNames::default(),
            first_result: OnceLock::new(),
            first_description: OnceLock::new(),
            memory: Mutex::default(),
        })
    }

    pub const fn is_for_executor(&self) -> bool {
        matches!(self.command.action, Action::Execute(_)) && self.catalog_query.is_none()
    }

    /// Returns the text that the executor runs with these parameter values.
    pub fn sql_for(&self, values: &[Json]) -> String {
        if let Some(text) = self.cast_sql.get() {
            return text.clone();
        }
        let Some(text) = with_casts(&self.sql, &self.parameters, values) else {
            return self.sql.clone();
        };
        if text.len() <= CAST_SQL_BYTES_MAX
            && !self.parameters.iter().any(Parameter::has_variable_cast)
        {
            self.cast_sql.get_or_init(|| text.clone());
        }
        text
    }

    /// Adds the client's position to an error in `parsed`, which is a rewritten form of the statement.
    pub fn locate(&self, error: Error, parsed: &str) -> Error {
        let original = self.original.as_ref().unwrap_or(&self.sql);
        error.located(parsed, original, self.start)
    }

    /// Converts the fields of one of the statement's results.
    pub fn columns(&self, fields: &[Field]) -> Arc<[Column]> {
        let convert = || self.names.columns(&self.sql, fields).into();
        let (first_fields, columns) = self
            .first_result
            .get_or_init(|| (fields.to_vec(), convert()));
        if first_fields == fields {
            Arc::clone(columns)
        } else {
            convert()
        }
    }

    /// Sends the description of one of the statement's results.
    pub fn describe(
        &self,
        columns: &Arc<[Column]>,
        formats: &Formats,
        output: &mut Output,
    ) -> Result<(), Error> {
        let is_first =
            (self.first_result.get()).is_some_and(|(_, first)| Arc::ptr_eq(first, columns));
        if !is_first || formats.has_binary() || formats.check(columns.len()).is_err() {
            return output.describe(columns, formats);
        }
        if let Some(message) = self.first_description.get() {
            output.0.extend_from_slice(message);
            return Ok(());
        }
        let start = output.0.len();
        output.describe(columns, formats)?;
        self.first_description
            .get_or_init(|| output.0[start..].into());
        Ok(())
    }

    /// Reserves the statement's memory. The connections that share the statement share one reservation.
    pub fn retain(&self, client: &Client) -> Result<Arc<RequestReservation>, Error> {
        let mut shared = self.memory.lock();
        if let Some(memory) = shared.upgrade() {
            return Ok(memory);
        }
        let memory = Arc::new(client.retain(self.memory_bytes())?);
        *shared = Arc::downgrade(&memory);
        Ok(memory)
    }

    pub fn memory_bytes(&self) -> usize {
        let copies =
            1 + usize::from(self.catalog_query.is_some()) + usize::from(self.original.is_some());
        STATEMENT_BYTES + copies * self.sql.len() + size_of_val(&*self.parameters)
    }
}

/// Everything that a statement's parameter types depend on, apart from the catalog.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    pub text: String,
    pub declared: Vec<Oid>,
    pub namespace: Option<String>,
    pub role: Role,
}

/// The status of a [template](crate::protocol::template::Template) in one catalog version. It decides whether the template is prepared.
#[derive(Clone, Copy)]
pub(super) enum TemplateStatus {
    /// One of its statements has succeeded.
    Valid,
    /// It cannot run with parameters.
    NeedsLiterals,
}

/// A statement, and the catalog in which it was prepared.
type CacheEntry = (Weak<Catalog>, Arc<Statement>);

/// A cache of prepared statements. Many drivers prepare a statement again for every execution.
pub(super) struct StatementCache(Cache<CacheKey, CacheEntry, Weighter>);

/// Weighs a cache entry by its estimated size.
#[derive(Clone)]
struct Weighter;

impl quick_cache::Weighter<CacheKey, CacheEntry> for Weighter {
    fn weight(&self, key: &CacheKey, (_, statement): &CacheEntry) -> u64 {
        (key.text.len() + statement.memory_bytes()) as u64
    }
}

impl StatementCache {
    pub fn new(bytes_max: u64) -> Self {
        Self(Cache::with_weighter(
            (bytes_max as usize / STATEMENT_BYTES).max(1),
            bytes_max,
            Weighter,
        ))
    }

    pub fn get(&self, key: &CacheKey, catalog: &Arc<Catalog>) -> Option<Arc<Statement>> {
        let (prepared_in, statement) = self.0.get(key)?;
        (prepared_in.as_ptr() == Arc::as_ptr(catalog)).then_some(statement)
    }

    /// Caches only queries and writes, so that no password stays in memory.
    pub fn insert(&self, key: CacheKey, catalog: &Arc<Catalog>, statement: &Arc<Statement>) {
        if statement.command.is_dml() && key.text.len() <= CACHED_SQL_BYTES_MAX {
            self.0
                .insert(key, (Arc::downgrade(catalog), Arc::clone(statement)));
        }
    }
}
