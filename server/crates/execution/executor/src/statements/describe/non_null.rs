//! Finds the computed result columns that are never NULL, for generated types. A column that no rule covers stays nullable.

use std::ops::ControlFlow;

use kalam_link_core::value::FieldFlag;
use kalam_model::{DataType, Field};
use kalam_query::read::{self, Planning};
use kalam_query::request::statement_env::StatementEnv;
use kalam_sql::ast::{self, BinaryOperator, CastKind, Expr, SelectItem, UnaryOperator};
use kalam_sql::generated_query::{numbered, select_from};
use kalam_sql::{fold, walk};

/// The functions that never return NULL.
const NEVER_NULL: &str = "count row_number rank dense_rank now current_timestamp current_date concat \
    gen_random_uuid uuid_v7 ulid snowflake_id random";

/// The functions that return NULL only for a NULL argument.
const STRICT: &str = "lower upper length char_length octet_length abs round left right substr replace md5 \
    btrim ltrim rtrim lpad rpad repeat reverse starts_with date_trunc";

/// The aggregates that return NULL only if no row has a value.
const AGGREGATES: &str = "min max sum avg bool_and bool_or array_agg string_agg json_agg jsonb_agg";

/// Marks the fields of a query that its select list shows to be non-null.
pub(super) async fn mark(env: &StatementEnv<'_>, query: &ast::Query, fields: &mut [Field]) {
    let Some(select) = query.body.as_select() else {
        return;
    };
    let ast::GroupByExpr::Expressions(groups, modifiers) = &select.group_by else {
        return;
    };
    // These add rows in which the grouped columns are NULL, also for an empty input.
    let adds_totals = |group: &Expr| {
        matches!(
            group,
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) | Expr::Tuple(_)
        )
    };
    if !modifiers.is_empty() || groups.iter().any(adds_totals) {
        return;
    }
    // A wildcard has any number of columns, so only the items before the first and after the last have a known position.
    let items = || select.projection.iter().map(expression_of);
    let leading = items().map_while(|item| item).zip(0..fields.len());
    let trailing = items().rev().map_while(|item| item);
    let mut computed = Vec::from_iter(leading.chain(trailing.zip((0..fields.len()).rev())));
    computed.retain(|(expr, _)| !is_column(expr));
    let exprs = computed.iter().map(|(expr, _)| *expr);
    let rules = Rules {
        columns: non_null_columns(env, query, select, columns_in(exprs)).await,
        is_grouped: !groups.is_empty(),
    };
    for (expr, index) in computed {
        if rules.is_non_null(expr) && !is_non_null(&fields[index]) {
            fields[index].flags.push(FieldFlag::NotNull);
        }
    }
}

fn is_non_null(field: &Field) -> bool {
    field.flags.contains(&FieldFlag::NotNull)
}

const fn expression_of(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

const fn is_column(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
}

/// Returns the columns of the expressions without subqueries, which could refer to other tables.
fn columns_in<'a>(exprs: impl Iterator<Item = &'a Expr>) -> Vec<Expr> {
    let is_subquery = |expr: &Expr| {
        matches!(
            expr,
            Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. }
        )
    };
    let mut columns = Vec::new();
    for expr in exprs.filter(|expr| !walk::any_expression(*expr, is_subquery)) {
        let _ = walk::expressions(expr, |part| {
            if is_column(part) && !columns.contains(part) {
                columns.push(part.clone());
            }
            ControlFlow::<()>::Continue(())
        });
    }
    columns
}

/// Describes a query that selects only `columns`. JSON is left out, because its `null` can become NULL.
async fn non_null_columns(
    env: &StatementEnv<'_>,
    query: &ast::Query,
    select: &ast::Select,
    columns: Vec<Expr>,
) -> Vec<Expr> {
    if columns.is_empty() {
        return columns;
    }
    let projection = numbered(columns.iter().cloned()).collect();
    let describing = async {
        let probe = select_from(query.with.as_ref(), projection, select.from.clone()).ok()?;
        read::describe(env, &probe, Planning::Logical).await.ok()
    };
    // The probe fails if a name is not a column, such as that of a whole row.
    let fields = describing.await.unwrap_or_default();
    let described = columns.into_iter().zip(fields);
    described
        .filter(|(_, field)| is_non_null(field) && field.data_type != DataType::Json)
        .map(|(column, _)| column)
        .collect()
}

/// The facts about one SELECT.
struct Rules {
    /// The columns that are never NULL.
    columns: Vec<Expr>,
    /// Whether there is a GROUP BY, so that every aggregate has a row.
    is_grouped: bool,
}

impl Rules {
    fn is_non_null(&self, expr: &Expr) -> bool {
        use BinaryOperator as B;
        match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => self.columns.contains(expr),
            Expr::Value(own) => !matches!(own.value, ast::Value::Null | ast::Value::Placeholder(_)),
            Expr::IsNull(_)
            | Expr::IsNotNull(_)
            | Expr::IsTrue(_)
            | Expr::IsNotTrue(_)
            | Expr::IsFalse(_)
            | Expr::IsNotFalse(_)
            | Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
            | Expr::Exists { .. } => true,
            Expr::Nested(inner)
            | Expr::UnaryOp {
                op: UnaryOperator::Not | UnaryOperator::Minus,
                expr: inner,
            } => self.is_non_null(inner),
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr: inner,
                ..
            } => !may_be_json_null(inner) && self.is_non_null(inner),
            Expr::BinaryOp {
                left,
                op:
                    B::Plus
                    | B::Minus
                    | B::Multiply
                    | B::Divide
                    | B::Modulo
                    | B::StringConcat
                    | B::Eq
                    | B::NotEq
                    | B::Lt
                    | B::LtEq
                    | B::Gt
                    | B::GtEq
                    | B::And
                    | B::Or,
                right,
            } => self.is_non_null(left) && self.is_non_null(right),
            Expr::Case {
                conditions,
                else_result: Some(otherwise),
                ..
            } => {
                let results = conditions.iter().map(|when| &when.result);
                (results.chain([&**otherwise])).all(|result| self.is_non_null(result))
            }
            Expr::Function(call) => self.is_non_null_call(call),
            Expr::Subquery(query) => is_single_count(query),
            _ => false,
        }
    }

    fn is_non_null_call(&self, call: &ast::Function) -> bool {
        let [ast::ObjectNamePart::Identifier(name)] = &call.name.0[..] else {
            return false;
        };
        let name = fold(name);
        let is_among = |names: &str| names.split(' ').any(|known| known == name);
        let arguments = super::parameter_types::arguments(call);
        let mut non_null = arguments.into_iter().map(|one| self.is_non_null(one));
        let has_rows = self.is_grouped && call.filter.is_none() && call.over.is_none();
        if name == "coalesce" {
            non_null.any(|is_set| is_set)
        } else if is_among(STRICT) || (has_rows && is_among(AGGREGATES)) {
            non_null.all(|is_set| is_set)
        } else {
            is_among(NEVER_NULL)
        }
    }
}

/// Returns whether an expression has a string literal, which is the only source of JSON's `null` among the non-null ones.
fn may_be_json_null(expr: &Expr) -> bool {
    walk::any_expression(
        expr,
        |part| matches!(part, Expr::Value(own) if own.to_string().contains("null")),
    )
}

/// Returns whether a subquery is `SELECT count(…)` with exactly one row.
fn is_single_count(query: &ast::Query) -> bool {
    let Some(select) = query.body.as_select() else {
        return false;
    };
    let is_count = |call: &ast::Function| {
        call.name.to_string().eq_ignore_ascii_case("count") && call.over.is_none()
    };
    matches!(select.projection.first().and_then(expression_of), Some(Expr::Function(call)) if is_count(call))
        && matches!(&select.group_by, ast::GroupByExpr::Expressions(groups, _) if groups.is_empty())
        && (select.having.is_none() && select.qualify.is_none())
        && (query.limit_clause.is_none() && query.fetch.is_none())
}
