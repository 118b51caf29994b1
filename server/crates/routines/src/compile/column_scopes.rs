//! Walks a statement, and lists the names that can be variables, the calls of routines, and the tables.
//!
//! A name can belong to both a variable and a column, so the walk tracks the columns that are in scope.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::ptr;

use kalam_model::routine::{ResultRow, ReturnType};
use kalam_model::{TableId, TriggerEvent};
use kalam_sql::ast::{
    self, Expr, Ident, ObjectName, Query, Select, SelectItem, SetExpr, TableFactor, TableWithJoins,
    Visitor,
};
use kalam_sql::parse::call::{is_plain, routine_name};
use kalam_sql::set_function::SetFunctionCall;
use kalam_sql::{fold, walk};

use super::{Compiler, Origin};
use crate::fragment::CallSite;

/// A name, a `$n` or a call in a statement.
pub(super) struct Reference {
    pub line: u64,
    pub column: u64,
    pub parts: Vec<String>,
    pub kind: ReferenceKind,
    /// Whether the reference is an item of a select list or of FROM, and has no alias.
    pub needs_alias: bool,
    /// The number of queries around the reference.
    pub depth: usize,
}

/// The thing that a [`Reference`] can denote.
pub(super) enum ReferenceKind {
    Name {
        is_column: bool,
    },
    Call {
        site: CallSite,
        alias: Option<String>,
    },
}

/// The result of the walk.
#[derive(Default)]
pub(super) struct Findings {
    pub references: Vec<Reference>,
    pub relations: Vec<Vec<String>>,
    pub writes: Vec<(TableId, TriggerEvent)>,
}

pub(super) fn find(compiler: &Compiler<'_>, statement: &ast::Statement) -> Findings {
    let mut finder = Finder {
        compiler,
        findings: Findings::default(),
        scopes: Vec::new(),
        open_queries: Vec::new(),
        ctes: HashMap::new(),
        aliases: HashMap::new(),
        output_references: HashSet::new(),
    };
    let _ = walk::visit(statement, &mut finder);
    let mut findings = finder.findings;
    findings.relations.extend(
        kalam_sql::text_search_call::searched_tables(statement)
            .iter()
            .map(parts_of),
    );
    findings
        .references
        .sort_by_key(|reference| (reference.line, reference.column));
    findings
}

/// The columns that one SELECT or write can read.
#[derive(Default)]
struct ColumnScope {
    columns: HashSet<String>,
    /// The inner queries that cannot read these columns: CTEs, subqueries in FROM, and the source of INSERT.
    hidden_from: Vec<*const Query>,
}

/// The state of the walk. It identifies nodes by their addresses.
struct Finder<'a> {
    compiler: &'a Compiler<'a>,
    findings: Findings,
    scopes: Vec<ColumnScope>,
    open_queries: Vec<*const Query>,
    ctes: HashMap<String, HashSet<String>>,
    /// The items of select lists, each with its alias.
    aliases: HashMap<*const Expr, Option<String>>,
    /// The sort and grouping keys that name a result column, which takes precedence over a variable.
    output_references: HashSet<*const Expr>,
}

impl Finder<'_> {
    fn scope_of<'t>(&self, from: impl IntoIterator<Item = &'t TableWithJoins>) -> ColumnScope {
        let mut scope = ColumnScope::default();
        // A client's statement has no variables, and must learn nothing about hidden tables.
        if self.compiler.origin != Origin::Client {
            from.into_iter()
                .for_each(|table| self.add_tables(table, &mut scope));
        }
        scope
    }

    fn add_tables(&self, from: &TableWithJoins, scope: &mut ColumnScope) {
        for factor in
            std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
        {
            match factor {
                _ if let Some(call) = SetFunctionCall::of(factor) => {
                    scope.columns.extend(call.column_names());
                    scope
                        .columns
                        .extend(call.is_scalar().then(|| call.qualifier()));
                }
                TableFactor::Table {
                    name,
                    alias,
                    args: Some(_),
                    ..
                } if let Some(columns) = self.result_columns(name) => {
                    scope
                        .columns
                        .extend(renamed(alias.as_ref()).unwrap_or(columns));
                }
                TableFactor::Table {
                    name,
                    alias,
                    args: None,
                    ..
                } => {
                    scope
                        .columns
                        .extend(renamed(alias.as_ref()).unwrap_or_else(|| self.columns_of(name)));
                }
                TableFactor::Table {
                    alias: Some(alias), ..
                }
                | TableFactor::UNNEST {
                    alias: Some(alias), ..
                } => {
                    scope
                        .columns
                        .extend(renamed(Some(alias)).unwrap_or_else(|| [fold(&alias.name)].into()));
                }
                TableFactor::Derived {
                    lateral,
                    subquery,
                    alias,
                    ..
                } => {
                    scope
                        .hidden_from
                        .extend((!lateral).then_some(ptr::from_ref(&**subquery)));
                    scope.columns.extend(
                        renamed(alias.as_ref()).unwrap_or_else(|| self.outputs(&subquery.body)),
                    );
                }
                TableFactor::NestedJoin {
                    table_with_joins, ..
                } => self.add_tables(table_with_joins, scope),
                _ => {}
            }
        }
    }

    /// Returns the columns of a function that returns rows.
    fn result_columns(&self, function: &ObjectName) -> Option<HashSet<String>> {
        let def = self
            .compiler
            .catalog
            .routine(&self.compiler.object_id(&parts_of(function))?)?;
        if let ReturnType::Set(ResultRow::Columns(columns)) = &def.returns {
            return Some(columns.iter().map(|(name, _)| name.clone()).collect());
        }
        let columns = self.compiler.columns_of(def.returned_table()?).ok()?;
        Some(columns.iter().map(|column| column.name.clone()).collect())
    }

    fn columns_of(&self, relation: &ObjectName) -> HashSet<String> {
        let (parts, catalog) = (parts_of(relation), self.compiler.catalog);
        let of_catalog = |id| {
            if let Some(table) = catalog.table(&id) {
                return Some(
                    table
                        .def
                        .columns
                        .iter()
                        .map(|column| column.name.clone())
                        .collect(),
                );
            }
            // A stored view has no wildcards.
            let view = catalog.view(&id)?;
            let query = kalam_sql::parse_query(&view.query).ok()?;
            let own = first_select(&query.body)?
                .projection
                .iter()
                .skip(view.columns.len());
            Some(
                own.filter_map(output_name)
                    .chain(view.columns.iter().cloned())
                    .collect(),
            )
        };
        let cte = self.ctes.get(&parts.join(".")).cloned();
        cte.or_else(|| of_catalog(self.compiler.object_id(&parts)?))
            .unwrap_or_default()
    }

    /// Returns the names of a query's result columns.
    fn outputs(&self, body: &SetExpr) -> HashSet<String> {
        let (items, from) = match body {
            SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
                (returning(write), &[][..])
            }
            _ => first_select(body).map_or((&[][..], &[][..]), |select| {
                (&select.projection, &select.from)
            }),
        };
        let mut names = HashSet::from_iter(items.iter().filter_map(output_name));
        if items.iter().any(is_wildcard) {
            names.extend(match body {
                SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => {
                    self.write_scope(write).columns
                }
                _ => self.scope_of(from).columns,
            });
        }
        names
    }

    fn write_scope(&self, write: &ast::Statement) -> ColumnScope {
        use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
        let mut scope = match write {
            ast::Statement::Insert(insert) => ColumnScope {
                hidden_from: Vec::from_iter(insert.source.as_deref().map(ptr::from_ref)),
                ..ColumnScope::default()
            },
            ast::Statement::Update(update) => self.scope_of(
                update
                    .from
                    .iter()
                    .flat_map(|(AfterSet(from) | BeforeSet(from))| from),
            ),
            ast::Statement::Delete(delete) => self.scope_of(delete.using.iter().flatten()),
            _ => ColumnScope::default(),
        };
        scope.columns.extend(
            written_table(write)
                .into_iter()
                .flat_map(|(table, _)| self.columns_of(table)),
        );
        scope
    }

    /// Records the items that have or need an alias. An item gets none if that could repeat a name, which the planner rejects.
    fn note_aliases(&mut self, items: &[SelectItem]) {
        let mut counts = HashMap::<_, usize>::new();
        items
            .iter()
            .for_each(|item| *counts.entry(output_name(item)).or_default() += 1);
        let has_wildcard = items.iter().any(is_wildcard);
        let is_unique = |item| !has_wildcard && counts[&output_name(item)] == 1;
        self.aliases
            .extend(items.iter().filter_map(|item| match item {
                SelectItem::UnnamedExpr(expr) if is_unique(item) => {
                    Some((ptr::from_ref(expr), None))
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    Some((ptr::from_ref(expr), Some(fold(alias))))
                }
                _ => None,
            }));
    }

    fn note_output_references<'e>(
        &mut self,
        keys: impl Iterator<Item = &'e Expr>,
        outputs: &HashSet<String>,
    ) {
        let keys = keys
            .filter(|key| matches!(key, Expr::Identifier(name) if outputs.contains(&fold(name))));
        self.output_references.extend(keys.map(ptr::from_ref));
    }

    fn is_column(&self, name: &str) -> bool {
        let is_visible = |scope: &&ColumnScope| {
            !scope
                .hidden_from
                .iter()
                .any(|query| self.open_queries.contains(query))
        };
        self.scopes
            .iter()
            .filter(|scope| scope.columns.contains(name))
            .any(|scope| is_visible(&scope))
    }

    fn add<'i>(
        &mut self,
        names: impl IntoIterator<Item = &'i Ident>,
        kind: ReferenceKind,
        needs_alias: bool,
    ) {
        let mut names = names.into_iter().peekable();
        if let Some(start) = names.peek().map(|first| first.span.start) {
            let (line, column, depth) = (start.line, start.column, self.open_queries.len());
            let parts = names.map(fold).collect();
            self.findings.references.push(Reference {
                line,
                column,
                parts,
                kind,
                needs_alias,
                depth,
            });
        }
    }
}

impl Visitor for Finder<'_> {
    type Break = ();

    /// Opens a scope for ORDER BY, which is not part of the SELECT.
    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.open_queries.push(query);
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        for cte in ctes.clone() {
            let columns =
                renamed(Some(&cte.alias)).unwrap_or_else(|| self.outputs(&cte.query.body));
            self.ctes.insert(fold(&cte.alias.name), columns);
        }
        let mut scope = ColumnScope::default();
        if let Some(ast::OrderBy {
            kind: ast::OrderByKind::Expressions(keys),
            ..
        }) = &query.order_by
        {
            self.note_output_references(
                keys.iter().map(|key| &key.expr),
                &self.outputs(&query.body),
            );
            scope = self.scope_of(
                query
                    .body
                    .as_select()
                    .into_iter()
                    .flat_map(|select| &select.from),
            );
            scope
                .hidden_from
                .extend(ctes.map(|cte| ptr::from_ref(&*cte.query)));
        }
        self.scopes.push(scope);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.open_queries.pop();
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        self.note_aliases(&select.projection);
        if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by {
            self.note_output_references(
                keys.iter(),
                &select.projection.iter().filter_map(output_name).collect(),
            );
        }
        self.scopes.push(self.scope_of(&select.from));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &Select) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<()> {
        if let Some((table, events)) = written_table(statement)
            && let Some(id) = self.compiler.object_id(&parts_of(table))
        {
            self.findings
                .writes
                .extend(events.iter().map(|event| (id.clone(), *event)));
        }
        self.note_aliases(returning(statement));
        self.scopes.push(self.write_scope(statement));
        ControlFlow::Continue(())
    }

    fn post_visit_statement(&mut self, _: &ast::Statement) -> ControlFlow<()> {
        self.scopes.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        match factor {
            TableFactor::Table {
                name,
                alias,
                args: Some(_),
                ..
            } if routine_name(name).is_some() => {
                let (site, needs_alias) = (CallSite::From, alias.is_none());
                let alias = alias.as_ref().map(|alias| fold(&alias.name));
                self.add(
                    identifiers(name),
                    ReferenceKind::Call { site, alias },
                    needs_alias,
                );
            }
            TableFactor::Table {
                name, args: None, ..
            } => self.findings.relations.push(parts_of(name)),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let alias = self.aliases.remove(&ptr::from_ref(expr));
        let (needs_alias, other_name) = (
            alias == Some(None),
            ReferenceKind::Name { is_column: false },
        );
        match expr {
            Expr::Identifier(name) if !self.output_references.contains(&ptr::from_ref(expr)) => {
                let is_column = self.is_column(&fold(name));
                self.add([name], ReferenceKind::Name { is_column }, needs_alias);
            }
            Expr::CompoundIdentifier(names) => self.add(names, other_name, needs_alias),
            Expr::Value(ast::ValueWithSpan {
                value: ast::Value::Placeholder(name),
                span,
            }) => {
                self.add([&Ident::with_span(*span, name)], other_name, false);
            }
            Expr::Function(call) if is_plain(call) && routine_name(&call.name).is_some() => {
                let (site, alias) = (CallSite::Expression, alias.flatten());
                self.add(
                    identifiers(&call.name),
                    ReferenceKind::Call { site, alias },
                    needs_alias,
                );
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// Returns the table of a write, and the triggers that the write can fire on it.
fn written_table(write: &ast::Statement) -> Option<(&ObjectName, &'static [TriggerEvent])> {
    use TriggerEvent::{Delete, Insert, Update};
    let (target, events): (_, &[_]) = match write {
        ast::Statement::Insert(ast::Insert {
            table: ast::TableObject::TableName(name),
            on,
            ..
        }) => {
            return Some((
                name,
                if on.is_some() {
                    &[Insert, Update]
                } else {
                    &[Insert]
                },
            ));
        }
        ast::Statement::Update(update) => (&update.table, &[Update]),
        ast::Statement::Delete(delete) => {
            let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) =
                &delete.from;
            (from.first()?, &[Delete])
        }
        _ => return None,
    };
    match &target.relation {
        TableFactor::Table { name, .. } => Some((name, events)),
        _ => None,
    }
}

fn returning(write: &ast::Statement) -> &[SelectItem] {
    match write {
        ast::Statement::Insert(ast::Insert { returning, .. })
        | ast::Statement::Update(ast::Update { returning, .. })
        | ast::Statement::Delete(ast::Delete { returning, .. }) => {
            returning.as_deref().unwrap_or_default()
        }
        _ => &[],
    }
}

fn first_select(body: &SetExpr) -> Option<&Select> {
    match body {
        SetExpr::Query(query) => first_select(&query.body),
        SetExpr::SetOperation { left, .. } => first_select(left),
        _ => body.as_select(),
    }
}

const fn is_wildcard(item: &SelectItem) -> bool {
    matches!(
        item,
        SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
    )
}

fn output_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias: name, .. }
        | SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(fold(name)),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(names)) => names.last().map(fold),
        SelectItem::UnnamedExpr(Expr::Function(call)) => parts_of(&call.name).pop(),
        _ => None,
    }
}

/// Returns the column list of an alias, if it has one.
fn renamed(alias: Option<&ast::TableAlias>) -> Option<HashSet<String>> {
    let columns = &alias?.columns;
    (!columns.is_empty()).then(|| columns.iter().map(|column| fold(&column.name)).collect())
}

fn identifiers(name: &ObjectName) -> impl Iterator<Item = &Ident> {
    name.0.iter().filter_map(|part| part.as_ident())
}

fn parts_of(name: &ObjectName) -> Vec<String> {
    identifiers(name).map(fold).collect()
}
