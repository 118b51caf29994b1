//! Decides whether a SELECT uses the result cache, and builds its key.

use std::sync::Arc;

use kalam_engine::ReadView;
use kalam_engine::live::QuerySources;
use kalam_query_runtime::context::result_cache::Key;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::{CACHED_SQL_BYTES_MAX, Error};
use kalam_sql::ast;

use crate::prepared::statement_cache::Prepared;
use crate::request::statement_env::StatementEnv;

/// A query whose result may be cached.
pub(super) struct CacheableQuery {
    key: Key,
    sources: Arc<QuerySources>,
}

impl CacheableQuery {
    /// Returns `None` if the query must bypass the cache.
    pub fn of(
        env: &StatementEnv<'_>,
        view: &ReadView,
        prepared: &Prepared,
        query: &ast::Query,
    ) -> Option<Self> {
        // A pinned view belongs to a transaction, which must see its own writes and record its reads.
        let is_standalone = env.read_view.is_none() && env.cte_results.is_empty();
        if !is_standalone
            || view.snapshot.is_private()
            || env.state.limits.result_cache_bytes == 0
            || env.meta.rounded.is_some()
            || env.sql.len() > CACHED_SQL_BYTES_MAX
        {
            return None;
        }
        let sources = prepared.sources(&view.catalog, &env.namespace, query)?;
        if sources.tables.is_empty() {
            return None;
        }
        let inputs = (
            env.caller,
            env.namespace.as_str(),
            env.sql,
            env.params,
            env.meta.settings.bytes,
            env.meta.settings.array_bytes,
            env.meta.settings.is_postgres_listener,
            env.time_zone(),
            env.meta.data_rows.map(|encoder| encoder.cache_key()),
        );
        let key = serde_json::to_vec(&inputs).expect("the inputs are plain data");
        Some(Self { key, sources })
    }

    /// Returns the cached result. It counts towards the request's limits as a computed result does.
    pub fn get(
        &self,
        env: &StatementEnv<'_>,
        view: &ReadView,
    ) -> Result<Option<StatementResult>, Error> {
        let Some(cached) = env.state.runner.results.get(&self.key, env.caller, view)? else {
            return Ok(None);
        };
        let bytes = cached.rows.as_ref().map_or(0, |rows| rows.checked_bytes());
        env.result_budget.check(cached.row_count, bytes)?;
        result::try_reserve_unsent(cached, &env.state.unsent).map(Some)
    }

    pub fn insert(
        self,
        env: &StatementEnv<'_>,
        view: &ReadView,
        result: &StatementResult,
    ) -> Result<(), Error> {
        let cache = &env.state.runner.results;
        cache.insert(self.key, env.caller, &view.snapshot, self.sources, result)
    }
}
