//! Caches logical plans by query text and namespace.
//!
//! A plan is cached before its parameters are bound and before it is optimized, because the optimizer would fold the
//! parameters and the current time into it. A cached plan therefore holds no scope, snapshot, user, time or value (I8),
//! and works for parameters of any type. Each use checks that the plan's tables and views are unchanged and that the
//! caller may read them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use kalam_engine::{Catalog, Table};
use kalam_model::{Caller, EnumType, Namespace, ViewDef};
use kalam_query_runtime::CACHED_SQL_BYTES_MAX;
use kalam_query_runtime::names::visibility;
use quick_cache::sync::Cache;

/// The approximate size of one schema field, including its metadata.
const FIELD_BYTES: usize = 256;

/// A typical plan size, only used to estimate the number of entries.
const TYPICAL_PLAN_BYTES: u64 = 16 << 10;

/// The namespace and the canonical text of a query.
pub(crate) type Key = (Namespace, String);

/// The tables and views that a query's names resolved to.
#[derive(Default)]
pub(crate) struct PlanDependencies {
    pub tables: Vec<Arc<Table>>,
    pub views: Vec<Arc<ViewDef>>,
    pub enums: Vec<Arc<EnumType>>,
    /// Whether rows were generated during planning, as for system tables and series. Such a plan is only valid for one
    /// statement.
    pub has_rows: bool,
}

/// A cached plan with its dependencies and its estimated size.
struct Entry {
    plan: LogicalPlan,
    sources: PlanDependencies,
    bytes: u64,
}

/// Weighs a cache entry by its estimated size in bytes.
#[derive(Clone)]
struct Weighter;

impl quick_cache::Weighter<Key, Arc<Entry>> for Weighter {
    fn weight(&self, _: &Key, entry: &Arc<Entry>) -> u64 {
        entry.bytes
    }
}

/// A cache of logical plans, bounded by their estimated size in bytes.
pub(crate) struct PlanCache {
    entries: Cache<Key, Arc<Entry>, Weighter>,
    hits: AtomicU64,
    misses: AtomicU64,
}

impl PlanCache {
    pub fn new(bytes_max: u64) -> Self {
        let expected = usize::try_from(bytes_max / TYPICAL_PLAN_BYTES)
            .unwrap_or(usize::MAX)
            .max(1);
        Self {
            entries: Cache::with_weighter(expected, bytes_max, Weighter),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    pub fn get(&self, key: &Key, catalog: &Catalog, caller: &Caller) -> Option<LogicalPlan> {
        let entry = self
            .entries
            .get(key)
            .filter(|entry| entry.sources.are_valid_for(catalog, caller))?;
        self.hits.fetch_add(1, Ordering::Relaxed);
        Some(entry.plan.clone())
    }

    /// Caches a newly created plan if it can be reused.
    pub fn insert_if_reusable(&self, key: Key, plan: &LogicalPlan, sources: PlanDependencies) {
        if sources.has_rows || key.1.len() > CACHED_SQL_BYTES_MAX {
            return;
        }
        self.misses.fetch_add(1, Ordering::Relaxed);
        let bytes = (key.1.len() + bytes_of(plan)) as u64;
        self.entries.insert(
            key,
            Arc::new(Entry {
                plan: plan.clone(),
                sources,
                bytes,
            }),
        );
    }

    /// Returns the cache's counters for `system.stats`.
    pub fn metrics(&self) -> [(&'static str, u64); 4] {
        [
            ("plan_cache_entries", self.entries.len() as u64),
            ("plan_cache_bytes", self.entries.weight()),
            ("plan_cache_hits", self.hits.load(Ordering::Relaxed)),
            ("plan_cache_misses", self.misses.load(Ordering::Relaxed)),
        ]
    }
}

impl PlanDependencies {
    fn are_valid_for(&self, catalog: &Catalog, caller: &Caller) -> bool {
        let is_current = |view: &Arc<ViewDef>| {
            catalog
                .view(&view.id)
                .is_some_and(|known| Arc::ptr_eq(known, view))
        };
        self.tables
            .iter()
            .all(|table| catalog.is_current(table) && caller.may_read(&table.def).is_ok())
            && self
                .enums
                .iter()
                .all(|own| catalog.enum_type(&own.id) == Some(own))
            && self
                .views
                .iter()
                .all(|view| is_current(view) && visibility::sees_view(catalog, caller, view))
    }
}

/// Estimates the memory used by a plan, because DataFusion does not measure plans.
fn bytes_of(plan: &LogicalPlan) -> usize {
    let mut bytes = 0;
    let counted = plan.apply_with_subqueries(|node| {
        bytes += size_of::<LogicalPlan>()
            + node
                .schema()
                .fields()
                .iter()
                .map(|field| FIELD_BYTES + field.name().len())
                .sum::<usize>();
        node.apply_expressions(|expr| {
            expr.apply(|part| {
                bytes += size_of::<Expr>() + part.as_literal().map_or(0, |value| value.size());
                Ok(TreeNodeRecursion::Continue)
            })
        })
    });
    counted.expect("counting does not fail");
    bytes
}
