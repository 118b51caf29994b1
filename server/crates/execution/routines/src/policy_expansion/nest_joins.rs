//! Rewrites an inner join in a policy's subquery as nested EXISTS subqueries, each of which reads one table.
//!
//! Both forms find the same values, and IN and EXISTS ignore duplicates. The tables become a tree whose edges are the join
//! conditions. Its root is the table that the subquery selects from, or else the one that it compares with the outer row.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use kalam_link_core::statements::parameter_number;
use kalam_policy::not_allowed;
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, BinaryOperator, Expr, Query, Select, SelectItem, SetExpr, TableFactor};

use kalam_sql::query_shape::plain_table;
use kalam_sql::{balanced, conjuncts, fold, from_items, walk};

use super::inline_function::bare;
use super::{DEPTH_MAX, Rewriter, VisibleTable, nested};
use kalam_sql::generated_query::{select_from, select_of};

/// The sources of the columns that an expression names.
#[derive(Default)]
struct Sources {
    /// The positions of joined tables.
    tables: BTreeSet<usize>,
    has_outer_column: bool,
}

impl<'a> Rewriter<'a, '_> {
    /// Replaces the columns that a join selects inside EXISTS with a constant, so that they do not determine the root.
    pub(super) fn clear_joined_columns(&self, query: &mut Query) -> Result<(), Error> {
        let SetExpr::Select(select) = &mut *query.body else {
            return Ok(());
        };
        let Some(tables) = self.joined_tables(select)? else {
            return Ok(());
        };
        for item in &mut select.projection {
            let is_column = match &*item {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
                        && !self.sources(expr, &tables)?.tables.is_empty()
                }
                _ => true,
            };
            if is_column {
                *item = one();
            }
        }
        Ok(())
    }

    /// Leaves any other query unchanged.
    pub(super) fn nest_joins(&self, query: &mut Query) -> Result<(), Error> {
        let SetExpr::Select(select) = &mut *query.body else {
            return Ok(());
        };
        let (Some(tables), Some(on)) = (
            self.joined_tables(select)?,
            from_items::inner_join_conditions(select),
        ) else {
            return Ok(());
        };
        let filter = select
            .selection
            .iter()
            .map(|filter| (filter, 0..tables.len()));
        let mut terms = Vec::new();
        for (condition, readable) in on.into_iter().chain(filter) {
            for term in conjuncts(condition) {
                let sources = self.sources(term, &tables)?;
                // Such a name belongs to an outer query, but nesting could give it another meaning.
                if !sources.tables.iter().all(|at| readable.contains(at)) {
                    return Err(not_allowed(format!(
                        "`{term}`, which names a column outside its join,"
                    ))
                    .into());
                }
                terms.push((term.clone(), sources));
            }
        }
        let correlation = terms.iter().find(|(term, sources)| {
            let is_equality = matches!(
                bare(term),
                Expr::BinaryOp {
                    op: BinaryOperator::Eq,
                    ..
                }
            );
            is_equality && sources.has_outer_column && sources.tables.len() == 1
        });
        let selected = self.sources(&select.projection, &tables)?.tables;
        let root = (selected.first().or_else(|| correlation?.1.tables.first())).map_or(0, |at| *at);
        let tree = spanning_tree(root, tables.len(), &terms);

        let mut filters = vec![Vec::new(); tables.len()];
        for (term, sources) in terms {
            // A subquery sees only its own table and that of its parent.
            let place = tree.iter().find(|(table, parent)| {
                sources.tables.iter().all(|at| at == table || at == parent)
            });
            let (table, _) =
                place.ok_or_else(|| not_allowed(format!("the join condition `{term}`")))?;
            filters[*table].push(nested(term));
        }
        let items = Vec::from_iter(from_items::items(select).cloned());
        for &(table, parent) in tree[1..].iter().rev() {
            let mut subquery = Box::new(select_from(None, vec![one()], Vec::new())?);
            set_source(
                select_of(&mut subquery)?,
                &items[table],
                &mut filters[table],
            );
            filters[parent].push(Expr::Exists {
                subquery,
                negated: false,
            });
        }
        set_source(select, &items[root], &mut filters[root]);
        Ok(())
    }

    /// Returns `None` unless the SELECT has several items, which are all tables.
    fn joined_tables(&self, select: &Select) -> Result<Option<Vec<VisibleTable<'a>>>, Error> {
        let named: Option<Vec<_>> = from_items::items(select)
            .map(|item| plain_table(item, None))
            .collect();
        let Some(named) = named.filter(|named| named.len() > 1) else {
            return Ok(None);
        };
        kalam_sql::Error::check_count(named.len(), DEPTH_MAX, "tables in the join of a policy")?;
        let tables = named
            .into_iter()
            .map(|(table, alias)| self.visible_table(&table, alias));
        tables.collect::<Result<_, _>>().map(Some)
    }

    /// A name inside a further subquery also counts, which at worst moves its condition to a deeper table.
    fn sources(
        &self,
        tree: &impl ast::Visit,
        tables: &[VisibleTable<'_>],
    ) -> Result<Sources, Error> {
        let mut sources = Sources::default();
        let flow = walk::expressions(tree, |expr| {
            let (qualifier, name) = match expr {
                Expr::Identifier(name) => (Vec::new(), name),
                Expr::CompoundIdentifier(parts) => self.split_name(parts),
                Expr::Value(own) if let ast::Value::Placeholder(name) = &own.value => {
                    let position = parameter_number(name).and_then(|number| number.checked_sub(1));
                    sources.has_outer_column |= self.is_outer_column(position);
                    return ControlFlow::Continue(());
                }
                _ => return ControlFlow::Continue(()),
            };
            let name = fold(name);
            let mut found = (0..tables.len()).filter(|at| {
                tables[*at].has_name(&qualifier)
                    || (qualifier.is_empty() && tables[*at].def.column_index(&name).is_some())
            });
            match (found.next(), found.next()) {
                (Some(_), Some(_)) => {
                    return ControlFlow::Break(format!("column reference `{expr}` is ambiguous"));
                }
                (Some(at), None) => sources.tables.extend([at]),
                (None, _) => {
                    sources.has_outer_column |=
                        self.is_outer_column(self.argument_position(&qualifier, &name))
                }
            }
            ControlFlow::Continue(())
        });
        flow.break_value().map_or(Ok(sources), |message| {
            Err(kalam_sql::Error::invalid(message).into())
        })
    }

    /// Returns whether a name that belongs to no joined table is a column. The argument of a function can also be a constant or the user.
    fn is_outer_column(&self, argument: Option<usize>) -> bool {
        let value = self.call.and_then(|(_, values)| values.get(argument?));
        value.is_none_or(|value| self.expander.column_of(value).is_some())
    }
}

/// Returns each table with its parent, parents first. The root is its own parent, and that of any table that no condition reaches.
fn spanning_tree(root: usize, count: usize, terms: &[(Expr, Sources)]) -> Vec<(usize, usize)> {
    let (mut tree, mut rest) = (vec![(root, root)], BTreeSet::from_iter(0..count));
    rest.remove(&root);
    while let Some(&first) = rest.first() {
        let are_joined = |pair: &(usize, usize)| {
            terms
                .iter()
                .any(|(_, sources)| sources.tables == BTreeSet::from([pair.0, pair.1]))
        };
        let mut pairs = tree
            .iter()
            .flat_map(|&(parent, _)| rest.iter().map(move |table| (*table, parent)));
        let edge = pairs.find(are_joined).unwrap_or((first, root));
        rest.remove(&edge.0);
        tree.push(edge);
    }
    tree
}

fn set_source(select: &mut Select, table: &TableFactor, filters: &mut Vec<Expr>) {
    select.from = from_items::only(table.clone());
    select.selection =
        (!filters.is_empty()).then(|| balanced(std::mem::take(filters), &BinaryOperator::And));
}

fn one() -> SelectItem {
    SelectItem::UnnamedExpr(Expr::value(ast::Value::Number("1".to_owned(), false)))
}
