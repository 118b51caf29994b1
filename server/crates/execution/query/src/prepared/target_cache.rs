//! Caches the generated query that finds the rows of an UPDATE or DELETE, so that a repeated write compiles nothing.

use std::sync::Arc;

use kalam_engine::Catalog;
use kalam_model::Namespace;
use kalam_query_runtime::Error;
use kalam_sql::ast;
use parking_lot::RwLock;

use super::direct_plan::DirectPlan;

/// The last query that a statement has generated for one version of its table.
#[derive(Default)]
pub struct TargetCache(RwLock<Option<Arc<CompiledTarget>>>);

/// The parts of the query that can differ between executions of the statement.
#[derive(PartialEq, Eq)]
pub struct TargetKey {
    /// The columns to read, which depend on the caller's policies.
    pub columns: Vec<usize>,
    /// The number of SET values that the query computes.
    pub extra_count: usize,
    pub limit: Option<u64>,
}

/// A generated query with its direct plan.
pub struct CompiledTarget {
    key: TargetKey,
    pub query: ast::Query,
    pub plan: DirectPlan,
}

impl TargetCache {
    /// Returns the query for `key`, and generates and compiles it if necessary.
    pub fn get(
        &self,
        catalog: &Catalog,
        namespace: &Namespace,
        key: TargetKey,
        generate: impl FnOnce() -> Result<ast::Query, Error>,
    ) -> Result<Arc<CompiledTarget>, Error> {
        if let Some(target) = &*self.0.read()
            && target.key == key
            && target.plan.is_current(catalog)
        {
            return Ok(Arc::clone(target));
        }
        let query = generate()?;
        let plan = DirectPlan::compile(catalog, namespace, &query).without_cached_rows();
        let target = Arc::new(CompiledTarget { key, query, plan });
        *self.0.write() = Some(Arc::clone(&target));
        Ok(target)
    }
}
