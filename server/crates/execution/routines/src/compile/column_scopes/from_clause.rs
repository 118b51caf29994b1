//! Finds the relations of a FROM clause, and gets the columns of tables, views and functions from the catalog.

use kalam_model::hidden_key::ROW_ID;
use kalam_model::routine::{ResultRow, ReturnType};
use kalam_model::{TableId, TriggerEvent, ViewDef};
use kalam_sql::ast::{self, ObjectName, TableFactor, TableWithJoins};
use kalam_sql::fold;
use kalam_sql::from_items::{NamedItem, join_constraint};
use kalam_sql::parse::all_users::called_table;
use kalam_sql::set_function::SetFunctionCall;
use kalam_sql::text_search_call::{SCORE_COLUMN, TEXT_SEARCH, TextSearchCall};

use super::columns::{ColumnList, Level, Relation};
use super::{Finder, ReferenceKind, identifiers, location_of, parts_of};
use crate::compile::Origin;
use crate::fragment::CallSite;

/// The nesting of queries and views beyond which a view's columns are unknown. It bounds the stack.
const OPEN_QUERIES_MAX: usize = 128;

const SEQ: &str = "_seq";

impl<'a> Finder<'a> {
    /// Adds the relations of a FROM clause to `level`, and returns the columns of `*`.
    pub(super) fn sources(&mut self, from: &[TableWithJoins], level: &mut Level) -> ColumnList {
        let mut all = ColumnList::default();
        for tree in from {
            all.append(&self.join(tree, level));
        }
        all
    }

    /// Adds the table of UPDATE or DELETE, which is never a query of WITH.
    pub(super) fn target(
        &mut self,
        table: &TableWithJoins,
        event: TriggerEvent,
        level: &mut Level,
    ) -> ColumnList {
        if let TableFactor::Table { name, .. } = &table.relation {
            self.note_write(name, event);
        }
        let ctes = std::mem::take(&mut self.ctes);
        let columns = self.join(table, level);
        self.ctes = ctes;
        columns
    }

    fn join(&mut self, tree: &TableWithJoins, level: &mut Level) -> ColumnList {
        let start = level.len();
        let mut all = self.factor(&tree.relation, level);
        for join in &tree.joins {
            let right = self.factor(&join.relation, level);
            all = all.join(&right, join_constraint(&join.join_operator));
            // ON can read only the two sides of its join.
            let sides = level[start..].to_vec();
            self.within(&sides, |finder| finder.visit(&join.join_operator));
        }
        all
    }

    fn factor(&mut self, factor: &TableFactor, level: &mut Level) -> ColumnList {
        let (mut relation, alias) = match factor {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => return self.join(table_with_joins, level),
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                ..
            } => {
                let visible = if *lateral { level.clone() } else { Vec::new() };
                let (columns, _) = self.within(&visible, |finder| finder.query(subquery));
                (Relation::new("", columns), alias)
            }
            TableFactor::Table {
                name,
                args: None,
                alias,
                ..
            } => (self.named_relation(name), alias),
            TableFactor::Table { name, alias, .. } | TableFactor::Function { name, alias, .. } => {
                let function = self.within(level, |finder| {
                    finder.visit(factor);
                    finder.function(factor, name, alias.as_ref())
                });
                (function, alias)
            }
            _ => {
                self.within(level, |finder| finder.visit(factor));
                (Relation::new("", ColumnList::unknown()), &None)
            }
        };
        if let Some(alias) = alias {
            (relation.name, relation.id) = (fold(&alias.name), None);
            relation.columns = relation.columns.renamed_by(alias);
        }
        let columns = relation.columns.clone();
        level.push(relation.into());
        columns
    }

    fn named_relation(&mut self, name: &ObjectName) -> Relation {
        let parts = parts_of(name);
        self.note_read(&parts);
        let cte = self.ctes.iter().rfind(|(own, _)| parts == [fold(own)]);
        let Some((own, columns)) = cte.cloned() else {
            return self.stored_relation(&parts);
        };
        self.add(
            identifiers(name),
            ReferenceKind::Cte(location_of(&own)),
            false,
        );
        Relation::new(fold(&own), columns)
    }

    fn note_read(&mut self, parts: &[String]) {
        if self.is_recording {
            self.findings.relations.push(parts.to_vec());
        }
    }

    /// Returns a table or a view. The catalog lacks system tables and the `batch` of a schedule, whose columns are late.
    pub(super) fn stored_relation(&mut self, parts: &[String]) -> Relation {
        let name = parts.last().cloned().unwrap_or_default();
        let id = self.object_id(&parts[parts.len().saturating_sub(2)..]);
        // A client's statement has no variables, and must learn nothing about hidden tables.
        let Some(id) = id.filter(|_| self.compiler.origin != Origin::Client) else {
            return Relation::new(name, ColumnList::unknown());
        };
        let stored = self.stored_columns(&id);
        let is_late = stored.is_none() || (self.compiler.has_ddl && self.view.is_none());
        let mut columns = stored.unwrap_or_default();
        columns.late.extend(is_late.then(|| id.clone()));
        Relation {
            system_columns: match self.compiler.catalog.table(&id) {
                Some(table) if table.def.has_hidden_key() => &[SEQ, ROW_ID],
                Some(_) => &[SEQ],
                None => &[],
            },
            id: Some(id),
            ..Relation::new(name, columns)
        }
    }

    pub(super) fn stored_columns(&mut self, id: &TableId) -> Option<ColumnList> {
        let catalog = self.compiler.catalog;
        let Some(table) = catalog.table(id) else {
            return Some(self.columns_of_view(catalog.view(id)?));
        };
        // A view sees the columns that the table had when the view was created.
        Some(match self.view.and_then(|view| view.binding(id)) {
            Some(binding) => {
                let names = binding.columns.iter();
                ColumnList::named(
                    names.filter(|name| binding.resolve(name, &table.history).is_some()),
                )
            }
            None => ColumnList::named(table.def.visible_columns().iter().map(|own| &own.name)),
        })
    }

    fn columns_of_view(&mut self, view: &'a ViewDef) -> ColumnList {
        if !view.columns.is_empty() {
            return ColumnList::named(&view.columns);
        }
        if let Some(known) = self.view_columns.get(&view.id) {
            return known.clone();
        }
        let columns = match kalam_sql::parse_query(&view.query) {
            Ok(query) if self.open_queries < OPEN_QUERIES_MAX => {
                let outer_view = self.view.replace(view);
                let outer_ctes = std::mem::take(&mut self.ctes);
                let columns = self.result_columns(&query);
                (self.view, self.ctes) = (outer_view, outer_ctes);
                columns
            }
            _ => ColumnList::unknown(),
        };
        self.view_columns.insert(view.id.clone(), columns.clone());
        columns
    }

    /// Returns a function in FROM. Its alias is also the name of a single column that has no other name.
    fn function(
        &mut self,
        factor: &TableFactor,
        name: &ObjectName,
        alias: Option<&ast::TableAlias>,
    ) -> Relation {
        let parts = parts_of(name);
        let own_name = parts.last().cloned().unwrap_or_default();
        let alias = alias.map(|alias| fold(&alias.name));
        let scalar = ColumnList::named([alias.as_ref().unwrap_or(&own_name)]);
        let mut relation = Relation::new(own_name, scalar);
        let is_routine = self.compiler.is_routine(name);
        if !is_routine && let Some(call) = SetFunctionCall::of(factor) {
            relation.columns = ColumnList::named(call.column_names());
        } else if let Some(call) = TextSearchCall::of(factor) {
            let table = parts_of(&call.relation());
            self.note_read(&table);
            relation = self.stored_relation(&table);
            (relation.name, relation.id) = (TEXT_SEARCH.to_owned(), None);
            relation.columns.append(&ColumnList::named([SCORE_COLUMN]));
        } else if let Some(Ok(table)) = called_table(factor) {
            let table = Vec::from_iter(table.namespace.into_iter().chain([table.name]));
            let stored = self.stored_relation(&table);
            relation.system_columns = stored.system_columns;
            relation.columns = ColumnList::named(["_user"]);
            relation.columns.append(&stored.columns);
        } else if is_routine {
            if let Some(columns) = self.returned_columns(&parts) {
                relation.columns = columns;
            }
            let (site, needs_alias) = (CallSite::From, alias.is_none());
            self.add(
                identifiers(name),
                ReferenceKind::Call { site, alias },
                needs_alias,
            );
        } else if self.view.is_some() {
            // A view can show the planner's name for the column of a series.
            let planned = ColumnList::implicit(Some("value".to_owned()));
            relation.columns.append(&planned);
        }
        if NamedItem::of(factor).is_some_and(|item| item.with_ordinality) {
            relation.columns.append(&ColumnList::named(["ordinality"]));
        }
        relation
    }

    /// Returns the columns of a routine that returns rows.
    fn returned_columns(&self, function: &[String]) -> Option<ColumnList> {
        let catalog = self.compiler.catalog;
        let Some(def) = catalog.routine(&self.object_id(function)?) else {
            // The call fails, unless its block creates the routine first.
            return self.compiler.has_ddl.then(ColumnList::unknown);
        };
        if let ReturnType::Set(ResultRow::Columns(columns)) = &def.returns {
            return Some(ColumnList::named(columns.iter().map(|(name, _)| name)));
        }
        let id = def.returned_table()?;
        let visible = catalog.table(id)?.def.visible_columns();
        let mut columns = ColumnList::named(visible.iter().map(|column| &column.name));
        columns
            .late
            .extend(self.compiler.has_ddl.then(|| id.clone()));
        Some(columns)
    }

    /// Resolves `[namespace.]name` in the body, or in the stored query of a view.
    pub(super) fn object_id(&self, parts: &[String]) -> Option<TableId> {
        let Some(view) = self.view else {
            return self.compiler.object_id(parts);
        };
        let namespace = match parts {
            [namespace, _] => kalam_model::Namespace::new(namespace).ok()?,
            _ => view.id.namespace.clone(),
        };
        TableId::new(namespace, parts.last()?).ok()
    }
}
