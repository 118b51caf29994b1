//! Walks a statement, and lists the names that can be variables, the calls of routines, and the tables.
//!
//! A name can belong to both a variable and a column, so the walk follows PostgreSQL's rules for the relations that each
//! clause can read. `from_clause` gets their columns from the catalog, and `columns` looks a name up in them.

mod columns;
mod from_clause;

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::ptr;

use kalam_model::{TableId, TriggerEvent, ViewDef};
use kalam_sql::ast::{
    self, Expr, Ident, ObjectName, Query, Select, SelectItem, SetExpr, Visit, Visitor,
};
use kalam_sql::parse::call::is_plain;
use kalam_sql::{fold, walk};

use super::cursor::Cursor;
use super::{Compiler, VariableConflict};
use crate::fragment::CallSite;
pub(super) use columns::Meaning;
use columns::{ColumnList, Level, Relation};

/// The 1-based line and column of a name.
pub(super) type Location = (u64, u64);

/// A name, a `$n` or a call in a statement.
pub(super) struct Reference {
    pub location: Location,
    pub parts: Vec<String>,
    pub kind: ReferenceKind,
    /// Whether the reference is an item of a select list or of FROM, and has no alias.
    pub needs_alias: bool,
    /// The number of levels of relations around the reference, or the level of the relation that qualifies it.
    pub depth: usize,
}

/// The thing that a [`Reference`] can denote.
pub(super) enum ReferenceKind {
    /// A name, which is only looked up if a variable has it.
    Name(Meaning),
    Call {
        site: CallSite,
        alias: Option<String>,
    },
    /// A query of WITH, which is defined at this location.
    Cte(Location),
    /// An aggregate or window function, which reads the rows of its query even if it names no column.
    Aggregate,
}

/// The aggregate functions whose names do not end with `_agg`.
const AGGREGATES: &str = "count sum avg min max any_value median approx_distinct every bool_and bool_or bit_and bit_or bit_xor \
    stddev stddev_pop stddev_samp variance var_pop var_samp";

fn is_aggregate(call: &ast::Function) -> bool {
    let has_name =
        |name: String| name.ends_with("_agg") || AGGREGATES.split(' ').any(|own| own == name);
    call.over.is_some()
        || call.filter.is_some()
        || !call.within_group.is_empty()
        || parts_of(&call.name).pop().is_some_and(has_name)
}

/// The result of the walk.
#[derive(Default)]
pub(super) struct Findings {
    pub references: Vec<Reference>,
    pub relations: Vec<Vec<String>>,
    pub writes: Vec<(TableId, TriggerEvent)>,
}

/// Walks the statement that was parsed from the text of `cursor`, in which `record.*` was replaced by `record`.
pub(super) fn find(
    compiler: &Compiler<'_>,
    cursor: &Cursor<'_>,
    statement: &ast::Statement,
) -> Findings {
    let mut finder = Finder::new(compiler, cursor);
    finder.statement(statement);
    let mut findings = finder.findings;
    findings
        .references
        .sort_by_key(|reference| reference.location);
    findings
}

/// Returns whether a table or a view has a column, or could have it.
pub(super) fn may_have_column(compiler: &Compiler<'_>, relation: &TableId, name: &str) -> bool {
    Finder::new(compiler, &compiler.cursor)
        .stored_columns(relation)
        .is_some_and(|columns| columns.may_have(name))
}

/// The state of the walk. It identifies nodes by their addresses.
struct Finder<'a> {
    compiler: &'a Compiler<'a>,
    cursor: &'a Cursor<'a>,
    findings: Findings,
    /// Whether references are listed. Otherwise the walk only derives result columns.
    is_recording: bool,
    /// The view whose result columns are being derived.
    view: Option<&'a ViewDef>,
    view_columns: HashMap<TableId, ColumnList>,
    open_queries: usize,
    /// The relations that the current clause can read, outermost query first.
    levels: Vec<Level>,
    /// The visible queries of WITH, outermost first.
    ctes: Vec<(Ident, ColumnList)>,
    /// The items of select lists, each with its alias.
    aliases: HashMap<*const Expr, Option<String>>,
    /// The names that cannot be variables, such as a sort key that names a result column.
    skipped: HashSet<*const Expr>,
}

impl<'a> Finder<'a> {
    fn new(compiler: &'a Compiler<'a>, cursor: &'a Cursor<'a>) -> Self {
        Self {
            compiler,
            cursor,
            findings: Findings::default(),
            is_recording: true,
            view: None,
            view_columns: HashMap::new(),
            open_queries: 0,
            levels: Vec::new(),
            ctes: Vec::new(),
            aliases: HashMap::new(),
            skipped: HashSet::new(),
        }
    }

    /// Walks a query or a write, and returns its result columns.
    fn statement(&mut self, statement: &ast::Statement) -> ColumnList {
        use ast::FromTable::{WithFromKeyword, WithoutKeyword};
        use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
        let mut level = Level::new();
        let (all, returning) = match statement {
            ast::Statement::Query(query) => return self.query(query).0,
            ast::Statement::Insert(insert) => (self.insert(insert, &mut level), &insert.returning),
            ast::Statement::Update(update) => {
                let mut all = self.target(&update.table, TriggerEvent::Update, &mut level);
                if let Some(AfterSet(from) | BeforeSet(from)) = &update.from {
                    all.append(&self.sources(from, &mut level));
                }
                self.within(&level, |finder| {
                    finder.visit(&update.assignments);
                    finder.visit(&update.selection);
                    finder.visit(&update.order_by);
                    finder.visit(&update.limit);
                });
                (all, &update.returning)
            }
            ast::Statement::Delete(delete) => {
                let (WithFromKeyword(targets) | WithoutKeyword(targets)) = &delete.from;
                let mut all = ColumnList::default();
                for target in targets {
                    all.append(&self.target(target, TriggerEvent::Delete, &mut level));
                }
                all.append(&self.sources(delete.using.as_deref().unwrap_or_default(), &mut level));
                self.within(&level, |finder| {
                    finder.visit(&delete.selection);
                    finder.visit(&delete.order_by);
                    finder.visit(&delete.limit);
                });
                (all, &delete.returning)
            }
            _ => return ColumnList::default(),
        };
        self.within(&level, |finder| {
            finder.select_list(returning.as_deref().unwrap_or_default(), &all)
        })
    }

    /// Walks the source of INSERT, which cannot read the table, and ON CONFLICT. Returns the table's columns.
    fn insert(&mut self, insert: &ast::Insert, level: &mut Level) -> ColumnList {
        self.visit(&insert.source);
        let ast::TableObject::TableName(name) = &insert.table else {
            return ColumnList::default();
        };
        self.note_write(name, TriggerEvent::Insert);
        if insert.on.is_some() {
            self.note_write(name, TriggerEvent::Update);
        }
        let mut table = self.stored_relation(&parts_of(name));
        if let Some(alias) = &insert.table_alias {
            (table.name, table.id) = (fold(&alias.alias), None);
        }
        let columns = table.columns.clone();
        level.push(table.into());
        let mut with_excluded = level.clone();
        with_excluded.push(Relation::new("excluded", columns.clone()).into());
        self.within(&with_excluded, |finder| finder.visit(&insert.on));
        columns
    }

    /// Returns the result columns, and the relations that ORDER BY can read.
    fn query(&mut self, query: &Query) -> (ColumnList, Level) {
        let outer_ctes = self.ctes.len();
        self.open_queries += 1;
        if let Some(with) = &query.with {
            for cte in &with.cte_tables {
                self.cte(cte, with.recursive);
            }
        }
        let (results, mut level) = self.body(&query.body);
        if let Some(ast::OrderByKind::Expressions(keys)) =
            query.order_by.as_ref().map(|order| &order.kind)
        {
            for key in keys {
                self.skip_key(&key.expr, &|name| results.has(name));
            }
        }
        self.within(&level, |finder| finder.visit(&query.order_by));
        if matches!(*query.body, SetExpr::SetOperation { .. }) {
            level.clear();
        }
        self.within(&level, |finder| {
            finder.visit(&query.limit_clause);
            finder.visit(&query.fetch);
        });
        self.open_queries -= 1;
        self.ctes.truncate(outer_ctes);
        (results, level)
    }

    fn cte(&mut self, cte: &ast::Cte, is_recursive: bool) {
        let columns = match is_recursive {
            true => self.result_columns(&cte.query),
            false => self.query(&cte.query).0,
        };
        self.ctes
            .push((cte.alias.name.clone(), columns.renamed_by(&cte.alias)));
        if is_recursive {
            self.visit(&cte.query);
        }
    }

    /// Returns the result columns of a query without listing its references.
    fn result_columns(&mut self, query: &Query) -> ColumnList {
        let was_recording = std::mem::replace(&mut self.is_recording, false);
        let (columns, _) = self.query(query);
        self.is_recording = was_recording;
        columns
    }

    fn body(&mut self, body: &SetExpr) -> (ColumnList, Level) {
        let results = match body {
            SetExpr::Select(select) => return self.select(select),
            SetExpr::Query(query) => return self.query(query),
            SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
                self.statement(write)
            }
            SetExpr::SetOperation { .. } => {
                let mut first = body;
                while let SetExpr::SetOperation { left, right, .. } = first {
                    if self.is_recording {
                        self.body(right);
                    }
                    first = left;
                }
                self.body(first).0
            }
            SetExpr::Values(values) => {
                self.visit(values);
                let count = values.rows.first().map_or(0, |row| row.content.len());
                ColumnList::named((1..=count).map(|number| format!("column{number}")))
            }
            SetExpr::Merge(_) | SetExpr::Table(_) => ColumnList::default(),
        };
        (results.clone(), vec![Relation::new("", results).into()])
    }

    fn select(&mut self, select: &Select) -> (ColumnList, Level) {
        let mut level = Level::new();
        let all = self.sources(&select.from, &mut level);
        let results = self.within(&level, |finder| {
            let results = finder.select_list(&select.projection, &all);
            if let Some(ast::Distinct::On(keys)) = &select.distinct {
                for key in keys {
                    finder.skip_key(key, &|name| results.has(name));
                }
            }
            if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by {
                // Unlike a sort key, a grouping key prefers an input column.
                for key in keys.iter().flat_map(grouping_keys) {
                    finder.skip_key(key, &|name| results.has(name) && !all.has(name));
                }
            }
            finder.visit(&select.distinct);
            finder.visit(&select.selection);
            finder.visit(&select.group_by);
            finder.visit(&select.having);
            finder.visit(&select.named_window);
            let with_results = vec![Relation::new("", results.clone()).into()];
            finder.within(&with_results, |finder| finder.visit(&select.qualify));
            results
        });
        (results, level)
    }

    /// Walks the items after SELECT or RETURNING, and returns their columns. `all` has the columns of `*`.
    fn select_list(&mut self, items: &[SelectItem], all: &ColumnList) -> ColumnList {
        let mut results = ColumnList::default();
        for item in items {
            results.append(&self.item_columns(item, all));
        }
        let is_wildcard = |item: &SelectItem| {
            matches!(
                item,
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
            )
        };
        let has_all_names = results.is_complete() || !items.iter().any(is_wildcard);
        for item in items {
            match item {
                _ if !self.is_recording => break,
                // In a subquery, an item gets no alias if that could repeat a name, which the planner rejects.
                SelectItem::UnnamedExpr(expr)
                    if has_all_names
                        && self.kept_name(expr).is_some_and(|name| {
                            self.open_queries == 1 || results.count_exact(&name) == 1
                        }) =>
                {
                    self.aliases.insert(ptr::from_ref(expr), None);
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    self.aliases.insert(ptr::from_ref(expr), Some(fold(alias)));
                }
                _ => {}
            }
            self.visit(item);
        }
        results
    }

    fn item_columns(&mut self, item: &SelectItem, all: &ColumnList) -> ColumnList {
        use ast::SelectItemQualifiedWildcardKind::ObjectName;
        match item {
            SelectItem::ExprWithAlias { alias, .. } => ColumnList::named([fold(alias)]),
            SelectItem::UnnamedExpr(expr) if self.is_record_wildcard(names_of(expr)) => {
                match self.compiler.conflict {
                    VariableConflict::UseVariable => ColumnList::unknown(),
                    _ => self.columns_of(&Vec::from_iter(names_of(expr).iter().map(fold))),
                }
            }
            SelectItem::UnnamedExpr(expr) => match self.kept_name(expr) {
                Some(name) => ColumnList::named([name]),
                None => ColumnList::implicit(self.implicit_name(expr)),
            },
            SelectItem::Wildcard(options) => all.clone().without(options),
            SelectItem::QualifiedWildcard(ObjectName(name), options) => {
                self.columns_of(&parts_of(name)).without(options)
            }
            SelectItem::QualifiedWildcard(..) | SelectItem::ExprWithAliases { .. } => {
                ColumnList::unknown()
            }
        }
    }

    /// Returns the columns of `qualifier.*`.
    fn columns_of(&self, qualifier: &[String]) -> ColumnList {
        self.relation(qualifier)
            .map_or_else(ColumnList::unknown, |(_, found)| found.columns.clone())
    }

    /// Returns the innermost relation with a name, and its depth.
    fn relation(&self, qualifier: &[String]) -> Option<(usize, &Relation)> {
        let id = self.object_id(qualifier);
        let has_name = |relation: &Relation| match qualifier {
            [name] => relation.name == *name,
            _ => id.is_some() && relation.id == id,
        };
        self.levels
            .iter()
            .enumerate()
            .rev()
            .find_map(|(at, level)| {
                let found = level.iter().find(|relation| has_name(relation))?;
                Some((at + 1, &**found))
            })
    }

    fn is_record_wildcard(&self, names: &[Ident]) -> bool {
        let last = names.last().filter(|_| self.view.is_none());
        last.and_then(|last| self.cursor.index_at(location_of(last)))
            .is_some_and(|index| self.cursor.has(index + 1, ". *"))
    }

    /// Looks a name up as PostgreSQL does: as a column of any level, and then as the whole row of a relation.
    fn meaning(&self, names: &[Ident]) -> Meaning {
        let parts = Vec::from_iter(names.iter().map(fold));
        let mut meaning = Meaning::default();
        let (Some((name, qualifier)), Some(_)) =
            (parts.split_last(), self.compiler.resolve(&parts))
        else {
            return meaning;
        };
        let is_wildcard = self.is_record_wildcard(names);
        if !is_wildcard && qualifier.is_empty() {
            for (at, level) in self.levels.iter().enumerate().rev() {
                meaning.search(level.iter().map(|relation| &**relation), name, at + 1);
            }
        } else if !is_wildcard && let Some((depth, relation)) = self.relation(qualifier) {
            meaning.search(std::iter::once(relation), name, depth);
        }
        match self.relation(&parts) {
            Some((depth, _)) if meaning.is_variable() && (is_wildcard || qualifier.is_empty()) => {
                Meaning::Column { depth }
            }
            _ => meaning,
        }
    }

    /// Excludes a sort or grouping key from the references if it is the name of a result column.
    fn skip_key(&mut self, key: &Expr, is_result: &dyn Fn(&str) -> bool) {
        match key {
            Expr::Nested(inner) => self.skip_key(inner, is_result),
            Expr::Identifier(name) if self.is_recording && is_result(&fold(name)) => {
                self.skipped.insert(ptr::from_ref(key));
            }
            _ => {}
        }
    }

    fn within<T>(&mut self, level: &Level, run: impl FnOnce(&mut Self) -> T) -> T {
        self.levels.push(level.clone());
        let result = run(self);
        self.levels.pop();
        result
    }

    /// Walks the expressions and the subqueries of a clause.
    fn visit(&mut self, clause: &impl Visit) {
        if self.is_recording {
            let mut visitor = ClauseVisitor {
                finder: self,
                open_queries: 0,
            };
            let _ = walk::visit(clause, &mut visitor);
        }
    }

    fn expression(&mut self, expr: &Expr) {
        let alias = self.aliases.remove(&ptr::from_ref(expr));
        let needs_alias = alias == Some(None);
        match expr {
            _ if self.skipped.contains(&ptr::from_ref(expr)) => {}
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                let kind = ReferenceKind::Name(self.meaning(names_of(expr)));
                self.add(names_of(expr), kind, needs_alias);
            }
            Expr::Value(ast::ValueWithSpan {
                value: ast::Value::Placeholder(name),
                span,
            }) => {
                let kind = ReferenceKind::Name(Meaning::default());
                self.add([&Ident::with_span(*span, name)], kind, false);
            }
            Expr::Function(call) if self.is_routine_call(call) => {
                let (site, alias) = (CallSite::Expression, alias.flatten());
                let kind = ReferenceKind::Call { site, alias };
                self.add(identifiers(&call.name), kind, needs_alias);
            }
            Expr::Function(call) if is_aggregate(call) => {
                self.add(identifiers(&call.name), ReferenceKind::Aggregate, false);
            }
            Expr::CompoundFieldAccess { access_chain, .. } => {
                for access in access_chain {
                    if let ast::AccessExpr::Dot(field) = access {
                        self.skip_key(field, &|_| true);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the name of a result column without an alias, if the statement that runs has that name too.
    fn kept_name(&self, expr: &Expr) -> Option<String> {
        match expr {
            Expr::Function(call) if self.is_routine_call(call) => parts_of(&call.name).pop(),
            _ => names_of(expr).last().map(fold),
        }
    }

    fn is_routine_call(&self, call: &ast::Function) -> bool {
        is_plain(call) && self.compiler.is_routine(&call.name)
    }

    fn note_write(&mut self, table: &ObjectName, event: TriggerEvent) {
        let id = self.object_id(&parts_of(table));
        self.findings.writes.extend(id.map(|id| (id, event)));
    }

    fn add<'i>(
        &mut self,
        names: impl IntoIterator<Item = &'i Ident>,
        kind: ReferenceKind,
        needs_alias: bool,
    ) {
        let mut names = names.into_iter().peekable();
        if self.is_recording
            && let Some(location) = names.peek().map(|first| location_of(first))
        {
            let parts = Vec::from_iter(names.map(fold));
            let relation = match (&kind, &parts[..]) {
                (ReferenceKind::Name(_), [qualifier @ .., _]) if !qualifier.is_empty() => {
                    self.relation(qualifier)
                }
                _ => None,
            };
            let depth = relation.map_or(self.levels.len(), |(depth, _)| depth);
            self.findings.references.push(Reference {
                location,
                parts,
                kind,
                needs_alias,
                depth,
            });
        }
    }
}

/// A visitor that passes the expressions of one clause to the finder, which walks each subquery itself.
struct ClauseVisitor<'f, 'a> {
    finder: &'f mut Finder<'a>,
    open_queries: usize,
}

impl Visitor for ClauseVisitor<'_, '_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        if self.open_queries == 0 {
            self.finder.query(query);
        }
        self.open_queries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.open_queries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if self.open_queries == 0 {
            self.finder.expression(expr);
        }
        ControlFlow::Continue(())
    }
}

fn grouping_keys(key: &Expr) -> Vec<&Expr> {
    match key {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => {
            sets.iter().flatten().collect()
        }
        Expr::Tuple(keys) => keys.iter().collect(),
        _ => vec![key],
    }
}

/// Returns the parts of an expression that is a name.
fn names_of(expr: &Expr) -> &[Ident] {
    match expr {
        Expr::Identifier(name) => std::slice::from_ref(name),
        Expr::CompoundIdentifier(names) => names,
        _ => &[],
    }
}

const fn location_of(name: &Ident) -> Location {
    (name.span.start.line, name.span.start.column)
}

fn identifiers(name: &ObjectName) -> impl Iterator<Item = &Ident> {
    name.0.iter().filter_map(|part| part.as_ident())
}

pub(super) fn parts_of(name: &ObjectName) -> Vec<String> {
    identifiers(name).map(fold).collect()
}
