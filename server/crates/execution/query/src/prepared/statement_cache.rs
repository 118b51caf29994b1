//! Caches parsed statements and their compiled forms by SQL text.
//!
//! An entry holds no scope, user or time (I8), so all callers share it. Only queries, writes and transaction control
//! statements are cached, so that no password stays in memory.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use kalam_engine::live::QuerySources;
use kalam_engine::statement_log::Operation;
use kalam_engine::statement_totals::Totals;
use kalam_engine::{Catalog, Engine, Table};
use kalam_model::{Namespace, TableId};
use kalam_query_runtime::names::visibility::{named_relations, views_with_calls};
use kalam_query_runtime::names::{query_sources, table_lookup};
use kalam_query_runtime::{CACHED_SQL_BYTES_MAX, Error};
use kalam_routines::cache::{CompiledCall, RoutineCache};
use kalam_routines::fragment::Binding;
use kalam_sql::parse::call::Call;
use kalam_sql::parse::parse_in_namespace;
use kalam_sql::query_shape::QueryShape;
use kalam_sql::statement::{Statement, StatementKind, TableRef};
use kalam_sql::{Parsed, PublicSchema, Zone, ast};
use parking_lot::RwLock;
use quick_cache::Equivalent;
use quick_cache::sync::Cache;
use serde_json::Value as Json;

use super::direct_plan::DirectPlan;
use super::dml_plan::{PlanKind, TablePlan};

/// The approximate size of a syntax tree per byte of SQL text.
const TREE_BYTES_PER_TEXT_BYTE: u64 = 24;

/// The statements of one SQL text, prepared for one namespace.
pub struct Script {
    pub statements: Vec<Prepared>,
    /// `None` if the script may not be cached.
    key: Option<Key>,
}

impl Script {
    /// Adds a successful call to the totals of the statement or transaction at `index`. `sql` is the script's text.
    #[inline]
    pub fn count_call(
        &self,
        index: usize,
        (engine, sql): (&Engine, &str),
        took: Duration,
        rows: u64,
    ) {
        match &*self.statements[index].totals.read() {
            Some(totals) if totals.is_listed() => return totals.add(took, rows),
            _ => {}
        }
        self.count_first_call(index, (engine, sql), took, rows);
    }

    #[inline(never)]
    fn count_first_call(
        &self,
        index: usize,
        (engine, sql): (&Engine, &str),
        took: Duration,
        rows: u64,
    ) {
        let unit = self.unit(index);
        // Other statements can have a secret outside a literal.
        if unit.iter().all(|one| is_cacheable(&one.parsed.statement))
            && let Some((first, last)) = unit.first().zip(unit.last())
        {
            let text = &sql[first.parsed.range.start..last.parsed.range.end];
            let totals = engine.statement_totals().of(Operation::Statement, text);
            totals.add(took, rows);
            *first.totals.write() = Some(totals);
        }
    }

    /// Returns the statement at `index`, or the whole transaction that it begins.
    pub fn unit(&self, index: usize) -> &[Prepared] {
        let statements = &self.statements[index..];
        let is_transaction = statements
            .first()
            .is_some_and(|first| matches!(first.parsed.statement, Statement::Begin(_)));
        let is_last = |one: &Prepared| {
            !is_transaction || matches!(one.parsed.statement.kind(), StatementKind::End)
        };
        let mut units = statements.split_inclusive(is_last);
        units.next().unwrap_or_default()
    }

    /// Returns the script's namespace, if the cache would return this script for the arguments.
    #[inline]
    pub fn namespace_if_cached_as(
        &self,
        namespace: &str,
        public: PublicSchema,
        catalog: &Catalog,
        text: &str,
    ) -> Option<&Namespace> {
        let key = self.key.as_ref()?;
        (key.namespace.as_str() == namespace
            && key.public == public
            && key.version == catalog_version(catalog)
            && *key.text == *text)
            .then_some(&key.namespace)
    }

    /// Checks the parameters of a request in a session, whose statements all share them.
    pub fn check_session_params(&self, params: &[Json]) -> Result<(), Error> {
        let highest = self
            .statements
            .iter()
            .max_by_key(|one| one.parsed.parameters);
        highest.map_or(Ok(()), |highest| highest.check_params(params))
    }

    /// Checks the parameters of a request with several statements. Such a request may only have parameters if it is a
    /// single transaction, whose statements share them.
    pub fn check_shared_params(&self, params: &[Json]) -> Result<(), Error> {
        let ([first, inside @ .., last], [_, ..]) = (&self.statements[..], params) else {
            return Ok(());
        };
        let is_end = |one: &Prepared| matches!(one.parsed.statement.kind(), StatementKind::End);
        let is_transaction = matches!(first.parsed.statement, Statement::Begin(_))
            && is_end(last)
            && !inside.iter().any(is_end);
        match inside.iter().max_by_key(|one| one.parsed.parameters) {
            Some(highest) if is_transaction => highest.check_params(params),
            _ => Err(Error::ParamsWithBatch {
                statements: self.statements.len(),
            }),
        }
    }
}

/// A parsed statement with its lazily compiled forms.
pub struct Prepared {
    pub parsed: Parsed,
    /// The table that the statement writes, or the only table of a query. The inner value is `None` if the name is
    /// malformed, or if the query has another shape.
    table: OnceLock<Option<TableId>>,
    /// The plan for one version of the table and one time zone. It is recompiled when either changes.
    plan: RwLock<Option<(Arc<TablePlan>, Zone)>>,
    /// The direct plan of a query, for one version of its tables.
    direct: RwLock<Option<Arc<DirectPlan>>>,
    /// The sources of a query, and the catalog in which they were resolved.
    sources: RwLock<(Weak<Catalog>, Option<Arc<QuerySources>>)>,
    /// Whether the statement uses a per-user table, and the version of the catalog in which it does.
    uses_private_rows: RwLock<Option<(u64, bool)>>,
    /// The parts of a statement with writes inside WITH.
    cte_parts: OnceLock<Vec<Prepared>>,
    /// The program of a call, for one version of the catalog.
    call: RwLock<Option<Arc<CompiledCall>>>,
    /// The totals of the statement, or of the transaction that it begins.
    totals: RwLock<Option<Arc<Totals>>>,
}

impl Prepared {
    pub fn new(parsed: Parsed) -> Self {
        Self {
            parsed,
            table: OnceLock::new(),
            plan: RwLock::new(None),
            direct: RwLock::new(None),
            sources: RwLock::default(),
            uses_private_rows: RwLock::new(None),
            cte_parts: OnceLock::new(),
            call: RwLock::new(None),
            totals: RwLock::new(None),
        }
    }

    /// Parses one statement that the server has generated.
    pub fn of(sql: &str) -> Result<Self, Error> {
        let parsed = kalam_sql::parse(sql)?.pop();
        parsed
            .map(Self::new)
            .ok_or_else(|| Error::internal("a generated statement is empty"))
    }

    /// Returns the statement of a routine's body, which is parsed on first use.
    pub fn of_binding(binding: &Binding, public: PublicSchema) -> Result<&Self, Error> {
        if binding.prepared.get().is_none() {
            let parsed = kalam_sql::parse_with(&binding.sql, &[], public)?
                .pop()
                .ok_or(kalam_sql::Error::Empty)?;
            binding.prepared.get_or_init(|| Box::new(Self::new(parsed)));
        }
        let prepared = binding
            .prepared
            .get()
            .and_then(|prepared| prepared.downcast_ref());
        prepared.ok_or(Error::internal(
            "a binding holds something other than its statement",
        ))
    }

    /// Returns the program of CALL, DO or a SELECT with calls, recompiling it if the catalog has changed.
    pub fn call(
        &self,
        routines: &RoutineCache,
        catalog: &Catalog,
        namespace: &Namespace,
        call: &Call,
    ) -> Result<Arc<CompiledCall>, Error> {
        if let Some(compiled) = &*self.call.read()
            && compiled.catalog_version == catalog.version()
        {
            return Ok(Arc::clone(compiled));
        }
        let compiled = routines.compile_call(catalog, namespace, call)?;
        *self.call.write() = Some(Arc::clone(&compiled));
        Ok(compiled)
    }

    /// Returns the parts of `statement` if it has writes inside WITH. It is this statement without EXECUTE AS USER.
    pub fn cte_parts(&self, statement: &Statement) -> &[Self] {
        let Statement::CteWrites(writes) = statement else {
            return &[];
        };
        let prepare = |part: &Statement| {
            Self::new(Parsed {
                statement: part.clone(),
                range: self.parsed.range.clone(),
                resolved_text: self.parsed.resolved_text.clone(),
                notices: Vec::new(),
                ..self.parsed
            })
        };
        self.cte_parts
            .get_or_init(|| writes.parts.iter().map(prepare).collect())
    }

    /// Returns the fully qualified table name. It can be cached, because a statement of a script always runs with the
    /// same `namespace`.
    pub fn table_id(&self, namespace: &Namespace, reference: &TableRef) -> Option<&TableId> {
        self.table
            .get_or_init(|| table_lookup::table_id(namespace, reference))
            .as_ref()
    }

    /// Returns the table of a query that reads one table without joins or grouping.
    pub fn only_table(&self, namespace: &Namespace, query: &ast::Query) -> Option<&TableId> {
        let find = || match &QueryShape::of(query)?.tables[..] {
            [(table, _)] => table_lookup::table_id(namespace, table),
            _ => None,
        };
        self.table.get_or_init(find).as_ref()
    }

    /// Returns the direct plan of a query, recompiling it if its tables or the time zone have changed.
    pub fn direct(
        &self,
        catalog: &Catalog,
        namespace: &Namespace,
        zone: Zone,
        query: &ast::Query,
    ) -> Arc<DirectPlan> {
        if let Some(plan) = self.cached_direct(catalog).filter(|plan| plan.zone == zone) {
            return plan;
        }
        let plan = Arc::new(zone.scope(|| DirectPlan::compile(catalog, namespace, query)));
        *self.direct.write() = Some(Arc::clone(&plan));
        plan
    }

    /// Returns the direct plan of a query if it is compiled and current.
    pub fn cached_direct(&self, catalog: &Catalog) -> Option<Arc<DirectPlan>> {
        self.direct
            .read()
            .clone()
            .filter(|plan| plan.is_current(catalog))
    }

    /// Returns the tables and views of a query, or `None` if its result can change without a write to them.
    pub fn sources(
        &self,
        catalog: &Arc<Catalog>,
        namespace: &Namespace,
        query: &ast::Query,
    ) -> Option<Arc<QuerySources>> {
        if let (resolved_in, sources) = &*self.sources.read()
            && resolved_in.as_ptr() == Arc::as_ptr(catalog)
        {
            return sources.clone();
        }
        let sources =
            query_sources::resolve_for_any_caller(catalog, namespace, query).map(Arc::new);
        *self.sources.write() = (Arc::downgrade(catalog), sources.clone());
        sources
    }

    /// Returns whether the statement uses a per-user table. `resolve` finds that out once for each version of the catalog.
    pub fn uses_private_rows(&self, catalog: &Catalog, resolve: impl FnOnce() -> bool) -> bool {
        let known = *self.uses_private_rows.read();
        match known {
            Some((version, is_used)) if version == catalog.version() => is_used,
            _ => {
                let is_used = !self.is_compiled_for_shared_rows(catalog) && resolve();
                *self.uses_private_rows.write() = Some((catalog.version(), is_used));
                is_used
            }
        }
    }

    /// Returns whether the statement is a key lookup or a direct read whose tables have no per-user rows.
    fn is_compiled_for_shared_rows(&self, catalog: &Catalog) -> bool {
        let is_shared = |table: &Arc<Table>| table.def.has_one_scope() && catalog.is_current(table);
        matches!(self.parsed.statement, Statement::Select(_))
            && match self.cached_direct(catalog) {
                Some(plan) => plan.query.is_ok() && plan.tables.iter().all(is_shared),
                None => (self.plan.read().as_ref()).is_some_and(|(plan, _)| {
                    matches!(plan.kind, PlanKind::Select(_)) && is_shared(&plan.table)
                }),
            }
    }

    /// Fails unless the request supplies exactly the parameters that the statement uses.
    pub fn check_params(&self, params: &[Json]) -> Result<(), Error> {
        let (given, used) = (params.len(), self.parsed.parameters);
        match given.cmp(&used) {
            Ordering::Equal => Ok(()),
            Ordering::Less => Err(kalam_sql::Error::MissingParameter { index: given + 1 }.into()),
            Ordering::Greater => {
                Err(kalam_sql::Error::SuperfluousParameters { given, used }.into())
            }
        }
    }

    /// Returns the plan for `table`, compiling it if necessary. The table must be visible to the caller.
    pub fn plan(
        &self,
        table: &Arc<Table>,
        zone: Zone,
        compile: impl FnOnce() -> Result<TablePlan, Error>,
    ) -> Result<Arc<TablePlan>, Error> {
        if let Some((plan, own_zone)) = &*self.plan.read()
            && Arc::ptr_eq(&plan.table, table)
            && *own_zone == zone
        {
            return Ok(Arc::clone(plan));
        }
        let plan = Arc::new(zone.scope(compile)?);
        *self.plan.write() = Some((Arc::clone(&plan), zone));
        Ok(plan)
    }
}

/// The key of a cache entry: the SQL text, the namespace of its unqualified names, and the meaning of `public`.
#[derive(Clone, PartialEq, Eq)]
struct Key {
    namespace: Namespace,
    public: PublicSchema,
    /// See [`catalog_version`].
    version: Option<u64>,
    text: Arc<str>,
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        KeyRef {
            namespace: &self.namespace,
            public: self.public,
            version: self.version,
            text: &self.text,
        }
        .hash(state);
    }
}

/// A borrowed [`Key`], for lookups without allocation.
#[derive(Hash)]
struct KeyRef<'a> {
    namespace: &'a Namespace,
    public: PublicSchema,
    version: Option<u64>,
    text: &'a str,
}

impl Equivalent<Key> for KeyRef<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        *self.namespace == key.namespace
            && self.public == key.public
            && self.version == key.version
            && *self.text == *key.text
    }
}

/// Weighs a cache entry by the estimated size of its syntax trees.
#[derive(Clone)]
struct Weighter;

impl quick_cache::Weighter<Key, Arc<Script>> for Weighter {
    fn weight(&self, key: &Key, _: &Arc<Script>) -> u64 {
        const ENTRY_BYTES: u64 = 1_024;
        ENTRY_BYTES + key.text.len() as u64 * TREE_BYTES_PER_TEXT_BYTE
    }
}

/// A cache of parsed statements, bounded by their estimated size in bytes.
pub struct StatementCache {
    scripts: Cache<Key, Arc<Script>, Weighter>,
}

impl StatementCache {
    pub fn new(bytes_max: u64) -> Self {
        const TYPICAL_ENTRY_BYTES: u64 = 4 << 10;
        let entries = usize::try_from(bytes_max / TYPICAL_ENTRY_BYTES)
            .unwrap_or(usize::MAX)
            .max(1);
        Self {
            scripts: Cache::with_weighter(entries, bytes_max, Weighter),
        }
    }

    /// Returns the parsed statements of `text`, from the cache if possible. Unqualified names will resolve in
    /// `namespace`.
    pub fn script(
        &self,
        namespace: &Namespace,
        public: PublicSchema,
        catalog: &Catalog,
        text: &str,
        params: &[Json],
    ) -> Result<Arc<Script>, Error> {
        let version = catalog_version(catalog);
        if let Some(script) = self.scripts.get(&KeyRef {
            namespace,
            public,
            version,
            text,
        }) {
            return Ok(script);
        }
        let overriding = catalog.overriding_routines();
        let mut parsed = parse_in_namespace(text, params, public, namespace.as_str(), overriding)?;
        if catalog.has_calling_views() {
            convert_to_calls(&mut parsed, catalog, namespace);
        }
        let statements = Vec::from_iter(parsed.into_iter().map(Prepared::new));
        let keep = text.len() <= CACHED_SQL_BYTES_MAX
            && statements
                .iter()
                .all(|one| is_cacheable(&one.parsed.statement));
        let key = keep.then(|| Key {
            namespace: namespace.clone(),
            public,
            version,
            text: text.into(),
        });
        let script = Arc::new(Script { statements, key });
        if let Some(key) = &script.key {
            self.scripts.insert(key.clone(), Arc::clone(&script));
        }
        Ok(script)
    }
}

/// Returns the catalog's version if a script depends on it, which it does only while a view calls a stored function, or a
/// routine overrides a built-in function.
fn catalog_version(catalog: &Catalog) -> Option<u64> {
    (catalog.has_calling_views() || !catalog.overriding_routines().is_empty())
        .then(|| catalog.version())
}

/// Turns each SELECT that calls stored functions through a view into a call. The parser finds only the calls in the text.
fn convert_to_calls(script: &mut [Parsed], catalog: &Catalog, namespace: &Namespace) {
    let mut namespace = namespace.clone();
    for parsed in script {
        let statement = match &mut parsed.statement {
            Statement::ExecuteAs { statement, .. } => &mut **statement,
            other => other,
        };
        match &*statement {
            Statement::Select(query)
                if views_with_calls(catalog, &named_relations(query, &namespace)).is_some() =>
            {
                *statement = Statement::Call(Call::select(query));
            }
            Statement::UseNamespace { name } => {
                namespace = Namespace::new(name).unwrap_or(namespace)
            }
            _ => {}
        }
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn is_cacheable(statement: &Statement) -> bool {
    use StatementKind as K;
    match statement.kind() {
        K::Query(_) | K::Write(_) | K::Begin | K::End | K::Control => true,
        K::Use | K::Definition | K::Utility => false,
    }
}
