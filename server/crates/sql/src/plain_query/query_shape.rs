//! Checks that a query has only the clauses of a plain query. Every AST field is matched explicitly, so that a clause
//! added to sqlparser cannot be overlooked.

use sqlparser::ast::{
    self, GroupByExpr, JoinConstraint, JoinOperator, SelectFlavor, SetExpr, TableFactor,
};

use crate::statement::TableRef;
use crate::text_search_call::{TEXT_SEARCH, TextSearchCall};
use crate::token_reader::fold;

/// A query that consists only of tables, a projection, a filter, an order and a limit.
pub struct QueryShape<'a> {
    pub(super) query: &'a ast::Query,
    pub(super) select: &'a ast::Select,
    /// The tables and their aliases.
    pub tables: Vec<(TableRef, Option<String>)>,
    /// The join type and condition of each table after the first.
    pub(super) joins: Vec<(JoinKind, &'a ast::Expr)>,
    /// The call that searches the first table.
    pub(super) search: Option<TextSearchCall<'a>>,
}

/// The type of a join, which determines what happens to a row without a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// The row is dropped.
    Inner,
    /// The row is padded with NULLs.
    Left,
}

impl<'a> QueryShape<'a> {
    #[must_use]
    pub fn of(query: &'a ast::Query) -> Option<Self> {
        Self::allowing_search(query).filter(|shape| shape.search.is_none())
    }

    /// Like [`of`](Self::of), but the first table may be a call of `text_search`.
    #[must_use]
    pub fn allowing_search(query: &'a ast::Query) -> Option<Self> {
        let select = plain_select(query)?;
        let [from] = select.from.as_slice() else {
            return None;
        };
        let search = TextSearchCall::of(&from.relation);
        let mut shape = Self {
            query,
            select,
            tables: vec![plain_table(&from.relation, search.as_ref())?],
            search,
            joins: Vec::new(),
        };
        for join in &from.joins {
            let ast::Join {
                relation,
                global: false,
                join_operator,
            } = join
            else {
                return None;
            };
            let (kind, constraint) = match join_operator {
                JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => {
                    (JoinKind::Inner, constraint)
                }
                JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
                    (JoinKind::Left, constraint)
                }
                _ => return None,
            };
            let JoinConstraint::On(on) = constraint else {
                return None;
            };
            shape.tables.push(plain_table(relation, None)?);
            shape.joins.push((kind, on));
        }
        Some(shape)
    }
}

/// Returns whether a wildcard has no modifier such as EXCLUDE.
#[must_use]
pub fn is_plain_wildcard(options: &ast::WildcardAdditionalOptions) -> bool {
    *options == ast::WildcardAdditionalOptions::default()
}

fn plain_select(query: &ast::Query) -> Option<&ast::Select> {
    let ast::Query {
        with: None,
        body,
        order_by: _,
        limit_clause: _,
        fetch: None,
        locks,
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators,
    } = query
    else {
        return None;
    };
    let SetExpr::Select(select) = body.as_ref() else {
        return None;
    };
    if !locks.is_empty() || !pipe_operators.is_empty() {
        return None;
    }
    let ast::Select {
        select_token: _,
        optimizer_hints,
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: _,
        projection: _,
        exclude: None,
        into: None,
        from: _,
        lateral_views,
        prewhere: None,
        selection: _,
        connect_by,
        group_by: GroupByExpr::Expressions(groups, modifiers),
        cluster_by,
        distribute_by,
        sort_by,
        having: None,
        named_window,
        qualify: None,
        window_before_qualify: _,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    } = select.as_ref()
    else {
        return None;
    };
    let plain = optimizer_hints.is_empty()
        && lateral_views.is_empty()
        && connect_by.is_empty()
        && groups.is_empty()
        && modifiers.is_empty()
        && cluster_by.is_empty()
        && distribute_by.is_empty()
        && sort_by.is_empty()
        && named_window.is_empty();
    plain.then_some(select)
}

fn plain_table(
    relation: &TableFactor,
    search: Option<&TextSearchCall<'_>>,
) -> Option<(TableRef, Option<String>)> {
    let TableFactor::Table {
        name,
        alias,
        args,
        with_hints,
        version: None,
        with_ordinality: false,
        partitions,
        json_path: None,
        sample: None,
        index_hints,
    } = relation
    else {
        return None;
    };
    let renames = alias
        .as_ref()
        .is_some_and(|alias| !alias.columns.is_empty() || alias.at.is_some());
    if renames || !with_hints.is_empty() || !partitions.is_empty() || !index_hints.is_empty() {
        return None;
    }
    let alias = alias.as_ref().map(|alias| fold(&alias.name));
    if args.is_some() {
        return Some((
            search?.table.clone(),
            alias.or_else(|| Some(TEXT_SEARCH.to_owned())),
        ));
    }
    let mut parts = name
        .0
        .iter()
        .map(|part| part.as_ident().map(fold))
        .collect::<Option<Vec<_>>>()?;
    let table = TableRef {
        name: parts.pop()?,
        namespace: parts.pop(),
    };
    parts.is_empty().then_some((table, alias))
}
