//! The sources of a FROM clause in the order in which `*` expands them, and the columns that USING has merged.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, ObjectName, PipeOperator, Query, SelectItem, SetExpr, TableAlias,
};
use kalam_sql::fold;

use super::expression_builders::{self, binary, call, call_parts};
use crate::error::Error;
use crate::limits::join_size::check_merged_columns;
use crate::limits::plan_size::CopyBudget;

/// One element of the expansion of `*`.
#[derive(Debug)]
pub(super) enum FromPart {
    Merged(MergedColumn),
    Source(FromSource),
}

/// A USING column, which replaces the columns of that name on both sides of the join.
#[derive(Debug)]
pub(super) struct MergedColumn {
    pub name: String,
    /// The expression for the column, or `None` if it may come from any of several subqueries.
    pub value: Option<Box<Expr>>,
    /// Whether the underlying column is known on both sides.
    pub is_resolved: bool,
}

/// A table, subquery or table function in a FROM clause.
#[derive(Debug)]
pub(super) struct FromSource {
    /// The table name or alias that qualifies its columns.
    pub qualifier: Option<ObjectName>,
    /// The columns that `*` includes, or `None` if they are not known before planning.
    pub columns: Option<Vec<String>>,
    /// The system columns that the source also exposes.
    pub system_columns: &'static [&'static str],
    /// The columns that a [`MergedColumn`] has replaced.
    pub merged: Vec<String>,
}

impl FromSource {
    /// Returns whether the source has an unmerged column `name`, or `None` if its columns are not known.
    fn has(&self, name: &str) -> Option<bool> {
        if self.merged.iter().any(|merged| merged == name) {
            return Some(false);
        }
        let columns = self.columns.as_ref()?;
        Some(columns.iter().any(|column| column == name))
    }

    /// Returns the qualified reference to a column.
    pub fn column(&self, name: &str) -> Option<Expr> {
        let mut parts = idents(self.qualifier.as_ref()?)?;
        parts.push(quoted(name));
        Some(Expr::CompoundIdentifier(parts))
    }
}

/// The kind of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinKind {
    Inner,
    Left,
    Right,
    Full,
}

/// Combines both sides of a join `USING (names)`. The merged columns come first, as the SQL standard requires.
/// Also returns the equalities that the join stands for, if the columns are known on both sides.
pub(super) fn merge(
    mut left: Vec<FromPart>,
    mut right: Vec<FromPart>,
    names: &[String],
    join_kind: JoinKind,
    copies: &CopyBudget,
) -> Result<(Vec<FromPart>, Option<Vec<Expr>>), Error> {
    let mut equalities = Vec::new();
    let merged = names.iter().map(|name| -> Result<FromPart, Error> {
        merged_value(&left, name)?;
        merged_value(&right, name)?;
        let (left, right) = (take(&mut left, name), take(&mut right, name));
        let is_resolved = left.is_some() && right.is_some();
        equalities.push(match (&left, &right) {
            (Some(left), Some(right)) => Some(binary(
                copies.copy(left)?,
                BinaryOperator::Eq,
                copies.copy(right)?,
            )),
            _ => None,
        });
        let value = match join_kind {
            JoinKind::Inner => left.or(right),
            JoinKind::Left => left,
            JoinKind::Right => right,
            JoinKind::Full if is_resolved => {
                let columns = Vec::from_iter(left.into_iter().chain(right).flat_map(alternatives));
                check_merged_columns(names.len(), columns.len())?;
                Some(call("coalesce", columns))
            }
            JoinKind::Full => None,
        };
        Ok(FromPart::Merged(MergedColumn {
            name: name.clone(),
            value: value.map(Box::new),
            is_resolved,
        }))
    });
    let mut parts = merged.collect::<Result<Vec<_>, _>>()?;
    parts.append(&mut left);
    parts.append(&mut right);
    Ok((parts, equalities.into_iter().collect()))
}

/// Returns the columns that a merged column chooses from, so that a chain of FULL JOINs needs only one `coalesce`.
fn alternatives(mut value: Expr) -> Vec<Expr> {
    if let Some((_, columns)) = call_parts(&mut value) {
        return columns.into_iter().map(expression_builders::take).collect();
    }
    vec![value]
}

/// Removes a column from the expansion of `parts` and returns its expression. Returns `None` if its source is not
/// known.
fn take(parts: &mut Vec<FromPart>, name: &str) -> Option<Expr> {
    let merged = |part: &FromPart| matches!(part, FromPart::Merged(merged) if merged.name == name);
    if let Some(at) = parts.iter().position(merged) {
        let FromPart::Merged(merged) = parts.remove(at) else {
            return None;
        };
        let value = merged.value.filter(|_| merged.is_resolved);
        return value.map(|value| *value);
    }
    let sources = || {
        parts
            .iter()
            .enumerate()
            .filter_map(|(at, part)| match part {
                FromPart::Source(source) => Some((at, source.has(name))),
                FromPart::Merged(_) => None,
            })
    };
    let only = |wanted: Option<bool>| {
        let mut found = sources().filter(|(_, has)| *has == wanted);
        found.next().filter(|_| found.next().is_none())
    };
    let (at, _) = match sources().any(|(_, has)| has == Some(true)) {
        true => only(Some(true))?,
        false => only(None)?,
    };
    let FromPart::Source(source) = &mut parts[at] else {
        return None;
    };
    let column = source.column(name)?;
    source.merged.push(name.to_owned());
    Some(column)
}

/// Returns the columns that both sides have, in the order of the left side. Returns `None` if some columns are not
/// known.
pub(super) fn common(left: &[FromPart], right: &[FromPart]) -> Option<Vec<String>> {
    let right = names(right)?;
    let mut common = names(left)?;
    common.retain(|name| right.contains(name));
    Some(common)
}

fn names(parts: &[FromPart]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for part in parts {
        match part {
            FromPart::Merged(merged) => names.push(merged.name.clone()),
            FromPart::Source(source) => {
                let columns = source.columns.as_ref()?.iter();
                names.extend(
                    columns
                        .filter(|name| !source.merged.contains(name))
                        .cloned(),
                );
            }
        }
    }
    Some(names)
}

/// The result of resolving an unqualified column name against the USING columns.
pub(super) enum UsingResolution<'a> {
    /// The name is not a USING column, or DataFusion has to resolve it.
    Other,
    Merged(&'a Expr),
    /// The name is a USING column, but another column has the same name.
    Ambiguous,
}

pub(super) fn resolve_name<'a>(parts: &'a [FromPart], name: &str) -> UsingResolution<'a> {
    let mut resolution = UsingResolution::Other;
    let mut columns = 0;
    for part in parts {
        match part {
            FromPart::Merged(merged) if merged.name == name => {
                columns += 1;
                if let Some(value) = &merged.value {
                    resolution = UsingResolution::Merged(value);
                }
            }
            FromPart::Source(source) if source.has(name) == Some(true) => columns += 1,
            _ => {}
        }
    }
    match resolution {
        UsingResolution::Merged(_) if columns > 1 => UsingResolution::Ambiguous,
        resolution => resolution,
    }
}

/// Returns the expression of the USING column `name`, if there is one. Fails if the name is ambiguous.
pub(super) fn merged_value<'a>(
    parts: &'a [FromPart],
    name: &str,
) -> Result<Option<&'a Expr>, Error> {
    match resolve_name(parts, name) {
        UsingResolution::Other => Ok(None),
        UsingResolution::Merged(value) => Ok(Some(value)),
        UsingResolution::Ambiguous => Err(Error::Sql(kalam_sql::Error::AmbiguousColumn {
            column: name.to_string(),
        })),
    }
}

/// Returns the column names of a subquery, if they can be derived from its syntax alone.
pub(super) fn columns_of(query: &Query, alias: Option<&TableAlias>) -> Option<Vec<String>> {
    match alias {
        Some(alias) if !alias.columns.is_empty() => {
            let names = alias.columns.iter().map(|column| fold(&column.name));
            Some(names.collect())
        }
        _ => match query.pipe_operators.last() {
            Some(PipeOperator::Select { exprs }) => exprs.iter().map(name_of).collect(),
            _ => columns_of_body(&query.body),
        },
    }
}

fn columns_of_body(body: &SetExpr) -> Option<Vec<String>> {
    match body {
        SetExpr::Select(select) => select.projection.iter().map(name_of).collect(),
        SetExpr::SetOperation { left, .. } => columns_of_body(left),
        SetExpr::Query(query) => columns_of(query, None),
        _ => None,
    }
}

/// Returns the name of a result column, or `None` for a wildcard.
pub(super) fn name_of(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(fold(alias)),
        SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(fold(column)),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last().map(fold),
        SelectItem::UnnamedExpr(expr) => Some(expr.to_string()),
        _ => None,
    }
}

pub(super) fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

fn idents(name: &ObjectName) -> Option<Vec<Ident>> {
    let parts = name.0.iter().map(|part| part.as_ident().cloned());
    parts.collect()
}
