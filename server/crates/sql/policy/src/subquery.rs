//! Compiles IN and EXISTS in a policy's condition to membership checks.
//!
//! The equalities that correlate a subquery with the outer row become pairs of compared columns. The rest of the
//! subquery then depends only on the user, so it runs once and not for every row.

use kalam_functions::result_types::is_integer;
use kalam_model::user_column::can_name_user;
use kalam_model::{
    ColumnDef, ColumnId, Conjunction, MemberLookup, MemberOperator, MemberQuery, Membership,
    TableKind,
};
use sqlparser::ast::{self, Expr, Ident, SelectItem, SetExpr};

use crate::condition::{Compiler, Ors, Scans, Scope};
use crate::row_filter::{AliasedTable, not_allowed};
use crate::terms::Term;
use kalam_sql::Error;
use kalam_sql::query_shape::QueryShape;
use kalam_sql::statement::TableRef;

/// Returns whether a subquery finds its rows neither by the user's name nor through a nested check.
#[must_use]
pub fn is_scan(query: &MemberQuery) -> bool {
    query.lookup == MemberLookup::Nested
        && !listed_columns(&query.filter).contains(&query.lookup_column)
}

/// Returns whether a term holds for every row that has the user's name in `user_column`. The SELECT policies of a membership
/// table often add such a term, and a subquery without a further filter needs no list of all memberships.
fn is_implied(term: Term<'_>, user_column: Option<ColumnId>, table: AliasedTable<'_>) -> bool {
    term.disjuncts().into_iter().any(|operand| {
        let is_true = matches!(operand.expr, Expr::Value(own) if own.value == ast::Value::Boolean(!operand.is_negated));
        is_true || table.user_column(operand).is_some_and(|column| Some(column.id) == user_column)
    })
}

/// The parts of `[probe] [NOT] IN | EXISTS (SELECT projection FROM table alias WHERE filter)`.
struct Subquery<'a> {
    /// The expression before IN, or `None` for EXISTS.
    probe: Option<&'a Expr>,
    is_negated: bool,
    projection: &'a [SelectItem],
    table: TableRef,
    alias: Option<String>,
    filter: Option<&'a Expr>,
}

/// The comparison between a subquery and the outer row.
struct Comparison {
    operator: MemberOperator,
    /// Pairs of an outer column and a column of the subquery.
    pairs: Vec<(ColumnId, ColumnId)>,
    /// The selected column of `CURRENT_USER() IN (…)`.
    user_column: Option<ColumnId>,
}

impl<E: From<Error>> Compiler<'_, E> {
    /// Compiles a term that is IN or EXISTS. A subquery that finds its rows through an OR yields one check per operand.
    pub(crate) fn memberships(
        &mut self,
        term: Term<'_>,
        scope: Scope<'_>,
    ) -> Result<Vec<Membership>, E> {
        self.count_checks(1)?;
        let parts = Subquery::of(term)?;
        let table = (self.context.find_table)(&parts.table)?;
        if table.kind != TableKind::Shared {
            let (id, kind) = (&table.id, table.kind);
            let message =
                format!("a policy can read only SHARED tables, but `{id}` is a {kind} table");
            return Err(Error::invalid(message).into());
        }
        let (outer, own) = (
            scope.own,
            AliasedTable {
                table: &table,
                alias: parts.alias.as_deref(),
            },
        );
        let comparison = parts.comparison(outer, own);
        let mut comparison = comparison.map_err(|error| self.explained(error, scope))?;
        let mut rest = Vec::new();
        for term in parts
            .filter
            .map(|filter| Term::of(filter).conjuncts())
            .unwrap_or_default()
        {
            match self.correlation(term, outer, own)? {
                None => rest.push(term),
                Some(_) if comparison.operator == MemberOperator::NotIn => {
                    return Err(needs_not_exists("NOT IN with a correlated subquery").into());
                }
                Some(pair) => comparison.pairs.push(pair),
            }
        }
        let inner = Scope {
            own,
            outer: Some(outer),
            is_negated: scope.is_negated != parts.is_negated,
            ors: Ors::InFilters,
        };
        self.checks_for(&comparison, rest, inner)
    }

    fn count_checks(&mut self, more: usize) -> Result<(), Error> {
        self.checks += more;
        Error::check_count(self.checks, self.checks_max, "subqueries in a condition")
    }

    /// Returns the outer and the inner column, if `term` is an equality between such columns.
    fn correlation(
        &mut self,
        term: Term<'_>,
        outer: AliasedTable<'_>,
        own: AliasedTable<'_>,
    ) -> Result<Option<(ColumnId, ColumnId)>, Error> {
        let is_outer = |expr: &Expr| matches!(own.node(expr), Err(Error::UnknownColumn { .. }));
        let (reference, inner) = match term.equality() {
            Some([reference, inner] | [inner, reference]) if is_outer(reference) => {
                (reference, inner)
            }
            _ => return Ok(None),
        };
        let (Ok(column), Ok(selected)) = (outer.column(reference), own.column(inner)) else {
            return Ok(None);
        };
        if let Expr::Identifier(name) = reference {
            let qualifier = Ident::with_quote('"', outer.alias.unwrap_or(&outer.table.id.name));
            let address = std::ptr::from_ref(reference).addr();
            self.outer_columns
                .insert(address, vec![qualifier, name.clone()]);
        }
        pair(column, selected).map(Some)
    }

    /// Returns the checks for a subquery whose WHERE clause has `terms` besides its correlation.
    fn checks_for(
        &mut self,
        comparison: &Comparison,
        mut terms: Vec<Term<'_>>,
        scope: Scope<'_>,
    ) -> Result<Vec<Membership>, E> {
        let (table, is_indexed) = (scope.own.table, self.context.is_indexed);
        let rank = |id: ColumnId| {
            (
                table.primary_key.first() != Some(&id),
                !is_indexed(table, id),
            )
        };
        let found = (terms.iter().enumerate())
            .filter_map(|(at, term)| Some((at, scope.own.user_column(*term)?.id)))
            .min_by_key(|(_, id)| rank(*id));
        let user_column = comparison.user_column.or_else(|| {
            // Another table's policy can compare any column with the user. A nested lookup needs no index for that.
            let (at, column) =
                found.filter(|(_, id)| self.scans == Scans::Rejected || is_indexed(table, *id))?;
            terms.remove(at);
            Some(column)
        });
        if self.scans == Scans::Allowed {
            terms.retain(|term| !is_implied(*term, user_column, scope.own));
        }
        let counted = self.checks;
        let filter = self.conjunction(&terms, scope)?;
        let nested_column = listed_columns(&filter)
            .into_iter()
            .chain(found.map(|(_, id)| id))
            .min_by_key(|id| rank(*id));
        let (lookup_column, lookup) = match (user_column, nested_column) {
            (Some(column), _) => (column, MemberLookup::CurrentUser),
            (None, Some(column)) => (column, MemberLookup::Nested),
            (None, None) => match self.split_position(&terms, scope) {
                Some(at) => {
                    self.checks = counted;
                    let operands = terms.remove(at).disjuncts();
                    return self.checks_for_operands(comparison, operands, &terms, scope);
                }
                // A key column is never NULL, so every change to the table is recorded under it.
                None if self.scans == Scans::Allowed => {
                    (table.primary_key[0], MemberLookup::Nested)
                }
                None => return Err(needs_user().into()),
            },
        };
        let (columns, selected) = comparison.pairs.iter().copied().unzip();
        Ok(vec![Membership {
            columns,
            operator: comparison.operator,
            query: MemberQuery {
                table: table.number,
                table_id: table.id.clone(),
                selected,
                lookup_column,
                lookup,
                filter,
                is_negated: scope.is_negated,
            },
        }])
    }

    /// Finds an OR whose operands may each have a way to find the user's rows.
    fn split_position(&self, terms: &[Term<'_>], scope: Scope<'_>) -> Option<usize> {
        let names_user = |operand: Term<'_>| {
            let mut parts = operand.conjuncts().into_iter();
            parts.any(|part| part.has_subquery() || scope.own.user_column(part).is_some())
        };
        terms.iter().position(|term| {
            let mut operands = term.disjuncts().into_iter();
            operands.len() > 1
                && match self.scans {
                    Scans::Rejected => operands.any(names_user),
                    // The scan for one operand also finds the rows of the others.
                    Scans::Allowed => operands.all(names_user),
                }
        })
    }

    /// Splits a subquery at the OR of `operands`. `terms` are the rest of its WHERE clause.
    fn checks_for_operands(
        &mut self,
        comparison: &Comparison,
        operands: Vec<Term<'_>>,
        terms: &[Term<'_>],
        scope: Scope<'_>,
    ) -> Result<Vec<Membership>, E> {
        self.count_checks(operands.len() - 1)?;
        let mut checks = Vec::new();
        for operand in operands {
            let terms = [operand.conjuncts(), terms.to_vec()].concat();
            checks.extend(self.checks_for(comparison, terms, scope)?);
        }
        Ok(checks)
    }
}

impl<'a> Subquery<'a> {
    fn of(term: Term<'a>) -> Result<Self, Error> {
        let (probe, query, negated): (_, &ast::Query, _) = match term.expr {
            Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => (Some(&**expr), &**subquery, *negated),
            Expr::Exists { subquery, negated } => (None, &**subquery, *negated),
            other => return Err(not_allowed(format!("`{other}`"))),
        };
        let mut tables = QueryShape::of(query).map_or_else(Vec::new, |shape| shape.tables);
        match (
            tables.pop(),
            &*query.body,
            &query.order_by,
            &query.limit_clause,
        ) {
            (Some((table, alias)), SetExpr::Select(select), None, None) if tables.is_empty() => {
                Ok(Self {
                    probe,
                    is_negated: negated != term.is_negated,
                    projection: &select.projection,
                    table,
                    alias,
                    filter: select.selection.as_ref(),
                })
            }
            _ => Err(not_allowed(format!("the subquery ({query})"))),
        }
    }

    /// Returns the comparison without the equalities of the WHERE clause. `own` is the subquery's table.
    fn comparison(
        &self,
        outer: AliasedTable<'_>,
        own: AliasedTable<'_>,
    ) -> Result<Comparison, Error> {
        let mut comparison = Comparison {
            operator: if self.is_negated {
                MemberOperator::NotExists
            } else {
                MemberOperator::Exists
            },
            pairs: Vec::new(),
            user_column: None,
        };
        let Some(probe) = self.probe else {
            // An aggregate would return a row even if the subquery finds none.
            for expr in self.projection.iter().filter_map(expression) {
                own.node(expr)?;
            }
            return Ok(comparison);
        };
        let selected = self.projection.first().and_then(expression);
        let selected = selected.filter(|_| self.projection.len() == 1);
        let selected = selected
            .ok_or_else(|| not_allowed("IN with a subquery that does not select one column"))?;
        let selected = own.column(selected)?;
        if outer.is_current_user(probe) && can_name_user(selected.data_type) {
            // NOT IN equals NOT EXISTS only for a column that can never be NULL.
            if self.is_negated && !own.table.is_key(selected.id) {
                return Err(needs_not_exists(
                    "CURRENT_USER() NOT IN with a column outside the primary key",
                ));
            }
            comparison.user_column = Some(selected.id);
            return Ok(comparison);
        }
        if self.is_negated {
            comparison.operator = MemberOperator::NotIn;
        }
        comparison.pairs.push(pair(outer.column(probe)?, selected)?);
        Ok(comparison)
    }
}

/// Returns the expression of a select item, or `None` for a wildcard.
fn expression(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Returns the columns whose values membership checks list for every row that satisfies the conjunction.
fn listed_columns(parts: &Conjunction) -> Vec<ColumnId> {
    let checks = parts.memberships.iter();
    let checks = checks.filter(|check| check.operator == MemberOperator::Exists);
    let mut columns = Vec::from_iter(checks.flat_map(|check| &check.columns).copied());
    for either in &parts.alternatives {
        let common = either
            .iter()
            .map(listed_columns)
            .reduce(|mut common, listed| {
                common.retain(|column| listed.contains(column));
                common
            });
        columns.extend(common.unwrap_or_default());
    }
    columns
}

/// Checks that an outer column can be compared with a column of a subquery, and returns their ids.
fn pair(column: &ColumnDef, selected: &ColumnDef) -> Result<(ColumnId, ColumnId), Error> {
    let types = [column.data_type, selected.data_type];
    if column.is_citext() && selected.is_citext() {
        return Err(not_allowed(
            "a comparison of two citext columns across a subquery".to_owned(),
        ));
    }
    if column.data_type == selected.data_type || types.into_iter().all(is_integer) {
        return Ok((column.id, selected.id));
    }
    Err(Error::Type {
        message: format!(
            "column '{}' is {}, but the subquery compares it with '{}', which is {}",
            column.name, column.data_type, selected.name, selected.data_type
        ),
    })
}

fn needs_user() -> Error {
    Error::invalid_with_hint(
        "a subquery without `text column = CURRENT_USER()` or a nested check cannot be part of a policy that bypasses other policies",
        "add WITH (security_invoker = true), so that the subquery sees only the rows that the user may read",
    )
}

fn needs_not_exists(what: &str) -> Error {
    Error::invalid_with_hint(
        format!("{what} cannot be part of a policy"),
        "use NOT EXISTS",
    )
}
