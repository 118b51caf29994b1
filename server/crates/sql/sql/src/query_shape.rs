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
    /// The tables and their aliases.
    pub tables: Vec<(TableRef, Option<String>)>,
    /// The call that searches the first table.
    pub search: Option<TextSearchCall<'a>>,
}

/// The type of a join, which determines what happens to a row without a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// The row is dropped.
    Inner,
    /// The row is padded with NULLs.
    Left,
    /// The rows of both sides are padded with NULLs.
    Full,
}

/// The clauses of a query that a plain query can have.
#[derive(Clone, Copy)]
pub struct QueryParts<'a> {
    pub with: Option<&'a ast::With>,
    pub body: &'a SetExpr,
    pub order_by: Option<&'a ast::OrderBy>,
    pub limit: Option<&'a ast::LimitClause>,
}

impl<'a> QueryShape<'a> {
    #[must_use]
    pub fn of(query: &'a ast::Query) -> Option<Self> {
        Self::allowing_search(query).filter(|shape| shape.search.is_none())
    }

    /// Like [`of`](Self::of), but the first table may be a call of `text_search`.
    #[must_use]
    pub fn allowing_search(query: &'a ast::Query) -> Option<Self> {
        let SetExpr::Select(select) = QueryParts::of(query)?.body else {
            return None;
        };
        let groups = plain_select(select)?;
        let ([from], [], [], None, None, None) = (
            select.from.as_slice(),
            groups,
            &select.named_window[..],
            &query.with,
            &select.distinct,
            &select.having,
        ) else {
            return None;
        };
        let search = TextSearchCall::of(&from.relation);
        let mut tables = vec![plain_table(&from.relation, search.as_ref())?];
        for join in &from.joins {
            plain_join(join)
                .filter(|(kind, _)| *kind != JoinKind::Full)?
                .1?;
            tables.push(plain_table(&join.relation, None)?);
        }
        Some(Self { tables, search })
    }
}

/// Returns whether a wildcard has no modifier such as EXCLUDE.
#[must_use]
pub fn is_plain_wildcard(options: &ast::WildcardAdditionalOptions) -> bool {
    *options == ast::WildcardAdditionalOptions::default()
}

impl<'a> QueryParts<'a> {
    pub fn of(query: &'a ast::Query) -> Option<Self> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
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
        (locks.is_empty() && pipe_operators.is_empty()).then_some(Self {
            with: with.as_ref(),
            body,
            order_by: order_by.as_ref(),
            limit: limit_clause.as_ref(),
        })
    }

    /// Returns the clauses of an operand of UNION.
    pub fn of_operand(body: &'a SetExpr) -> Option<Self> {
        match body {
            SetExpr::Query(query) => Self::of(query),
            _ => Some(Self {
                with: None,
                body,
                order_by: None,
                limit: None,
            }),
        }
    }
}

/// Returns the GROUP BY list of a SELECT, if a plain query can have all its clauses.
pub fn plain_select(select: &ast::Select) -> Option<&[ast::Expr]> {
    let ast::Select {
        select_token: _,
        optimizer_hints,
        distinct: _,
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
        having: _,
        named_window: _,
        qualify: None,
        window_before_qualify: _,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    } = select
    else {
        return None;
    };
    let plain = optimizer_hints.is_empty()
        && lateral_views.is_empty()
        && connect_by.is_empty()
        && modifiers.is_empty()
        && cluster_by.is_empty()
        && distribute_by.is_empty()
        && sort_by.is_empty();
    plain.then_some(groups)
}

/// Returns the type of a join and its condition, which a cross join lacks.
pub fn plain_join(join: &ast::Join) -> Option<(JoinKind, Option<&ast::Expr>)> {
    use JoinConstraint::On;
    use JoinOperator as J;
    let ast::Join {
        relation: _,
        global: false,
        join_operator,
    } = join
    else {
        return None;
    };
    match join_operator {
        J::Join(On(on)) | J::Inner(On(on)) => Some((JoinKind::Inner, Some(on))),
        J::Left(On(on)) | J::LeftOuter(On(on)) => Some((JoinKind::Left, Some(on))),
        J::FullOuter(On(on)) => Some((JoinKind::Full, Some(on))),
        J::CrossJoin(JoinConstraint::None) => Some((JoinKind::Inner, None)),
        _ => None,
    }
}

/// Returns the name that an alias gives to a relation, unless the alias also renames columns.
fn plain_alias(alias: &ast::TableAlias) -> Option<String> {
    (alias.columns.is_empty() && alias.at.is_none()).then(|| fold(&alias.name))
}

/// Returns the name and the alias of a table, a view or a CTE.
pub fn plain_table(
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
    if !with_hints.is_empty() || !partitions.is_empty() || !index_hints.is_empty() {
        return None;
    }
    let alias = match alias {
        Some(alias) => Some(plain_alias(alias)?),
        None => None,
    };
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
