//! Analyzes a FROM clause: collects the columns that it provides, and resolves the conditions of its joins.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, JoinConstraint, JoinOperator, ObjectName, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, Value,
};
use kalam_sql::fold;

use super::CteScopes;
use super::expression_builders::binary;
use super::from_sources::{self, FromPart, FromSource, JoinKind, columns_of, quoted};
use super::wildcard_expansion::exposes_seq;
use super::{RelationLookup, using_columns};
use crate::common::identifiers::unqualified_name;
use crate::error::Error;
use crate::limits::plan_size::CopyBudget;
use crate::semantics::scope_operators::USING_CONDITION;

/// Returns the tables, subqueries and functions of a FROM clause, each with whether an outer join can omit its row.
pub(super) fn factors(from: &mut [TableWithJoins]) -> Vec<(&mut TableFactor, bool)> {
    fn leaves(factor: &mut TableFactor) -> Vec<(&mut TableFactor, bool)> {
        match factor {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => joined(table_with_joins),
            _ => vec![(factor, false)],
        }
    }
    fn joined(from: &mut TableWithJoins) -> Vec<(&mut TableFactor, bool)> {
        let mut all = leaves(&mut from.relation);
        for join in &mut from.joins {
            let left = all.len();
            all.extend(leaves(&mut join.relation));
            let optional = match OutputSides::of(&join.join_operator) {
                OutputSides::Both(JoinKind::Left) => left..all.len(),
                OutputSides::Both(JoinKind::Right) => 0..left,
                OutputSides::Both(JoinKind::Full) => 0..all.len(),
                _ => 0..0,
            };
            all[optional]
                .iter_mut()
                .for_each(|(_, is_optional)| *is_optional = true);
        }
        all
    }
    from.iter_mut().flat_map(joined).collect()
}

/// Returns the name that qualifies the columns of `factor`.
pub(super) fn qualifier(factor: &TableFactor) -> Option<String> {
    match factor {
        TableFactor::Table {
            name, alias: None, ..
        } => unqualified_name(name),
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::UNNEST { alias, .. } => Some(fold(&alias.as_ref()?.name)),
        _ => None,
    }
}

/// The state for analyzing the comma-separated items of one FROM clause.
pub(super) struct FromReader<'a, R> {
    pub relations: &'a R,
    pub scopes: &'a CteScopes,
    pub copies: &'a CopyBudget,
    /// Whether tables expose `_seq`.
    pub exposes_seq: bool,
    /// Whether the clause has a USING or NATURAL join, so that column names must be looked up.
    pub by_name: bool,
    /// Whether a USING or NATURAL join was found that is an outer join, or that was rewritten to ON.
    pub has_outer: bool,
    /// Whether a USING join was RIGHT or FULL. DataFusion would compare only its left column in a later USING.
    pub has_right_outer: bool,
    /// The columns of all USING joins so far. DataFusion finds a column ambiguous in its third join.
    pub using_names: Vec<String>,
}

impl<R: RelationLookup> FromReader<'_, R> {
    pub fn read(&mut self, from: &mut TableWithJoins) -> Result<Vec<FromPart>, R::Error> {
        let mut parts = self.factor(&mut from.relation)?;
        for join in &mut from.joins {
            let right = self.factor(&mut join.relation)?;
            parts = self.join(parts, right, &mut join.join_operator)?;
        }
        Ok(parts)
    }

    fn join(
        &mut self,
        mut left: Vec<FromPart>,
        mut right: Vec<FromPart>,
        operator: &mut JoinOperator,
    ) -> Result<Vec<FromPart>, Error> {
        let sides = OutputSides::of(operator);
        let mut constraint = constraint(operator);
        if let Some(constraint @ JoinConstraint::Natural) = constraint.as_deref_mut() {
            *constraint = natural(&left, &right)?;
        }
        if let Some(JoinConstraint::Using(columns)) = &constraint {
            let names: Vec<_> = columns.iter().filter_map(unqualified_name).collect();
            return Ok(match sides {
                OutputSides::Left => left,
                OutputSides::Right => right,
                OutputSides::Both(join_kind) => {
                    let (parts, equalities) =
                        from_sources::merge(left, right, &names, join_kind, self.copies)?;
                    let needs_on = self.has_right_outer
                        || (equalities.is_some() && self.is_third_join(&names));
                    self.using_names.extend(names);
                    self.has_outer |= needs_on || join_kind != JoinKind::Inner;
                    if let Some(constraint) = constraint.filter(|_| needs_on) {
                        let what = "this USING after a RIGHT or FULL JOIN of subqueries with `*`";
                        let hint = "list the columns of the subqueries, or join with ON";
                        let equalities =
                            equalities.ok_or_else(|| Error::unsupported_with_hint(what, hint))?;
                        *constraint = JoinConstraint::On(binary(
                            kalam_sql::balanced(equalities, &BinaryOperator::And),
                            BinaryOperator::Custom(USING_CONDITION.to_owned()),
                            Expr::value(Value::Boolean(true)),
                        ));
                    }
                    self.has_right_outer |= matches!(join_kind, JoinKind::Right | JoinKind::Full);
                    parts
                }
            });
        }
        let at = left.len();
        left.append(&mut right);
        if let Some(JoinConstraint::On(condition)) = constraint {
            using_columns::resolve(condition, &left, self.copies)?;
        }
        match sides {
            OutputSides::Left => left.truncate(at),
            OutputSides::Right => drop(left.drain(..at)),
            OutputSides::Both(_) => {}
        }
        Ok(left)
    }

    /// Returns whether one of `names` was already used by two USING joins.
    fn is_third_join(&self, names: &[String]) -> bool {
        let uses = |name: &String| self.using_names.iter().filter(|own| *own == name).count();
        names.iter().any(|name| uses(name) >= 2)
    }

    fn factor(&mut self, factor: &mut TableFactor) -> Result<Vec<FromPart>, R::Error> {
        let named = |alias: &TableAlias| ObjectName::from(vec![alias.name.clone()]);
        let source = match factor {
            TableFactor::Table {
                name,
                alias,
                args: None,
                ..
            } => self.table(name, alias.as_mut())?,
            TableFactor::Derived {
                subquery, alias, ..
            } => FromSource {
                columns: columns_of(subquery, alias.as_ref()),
                ..unknown(alias.as_ref().map(named))
            },
            TableFactor::NestedJoin {
                table_with_joins,
                alias,
            } => {
                let parts = self.read(table_with_joins)?;
                match alias {
                    None => return Ok(parts),
                    Some(_) if parts.iter().any(exposes_seq) => {
                        return Err(Error::unsupported(
                            "an alias for a whole JOIN in a statement that mentions _seq",
                        )
                        .into());
                    }
                    Some(alias) => unknown(Some(named(alias))),
                }
            }
            TableFactor::UNNEST { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::Table { alias, .. } => unknown(alias.as_ref().map(named)),
            _ => unknown(None),
        };
        Ok(vec![FromPart::Source(source)])
    }

    fn table(
        &self,
        name: &ObjectName,
        alias: Option<&mut TableAlias>,
    ) -> Result<FromSource, R::Error> {
        let cte = self.scopes.find(name);
        let system_columns = match cte {
            None if self.exposes_seq => self.relations.system_columns(name),
            _ => &[],
        };
        let mut columns = match cte {
            Some(columns) => columns.clone(),
            None if self.by_name => self.relations.columns(name)?,
            None => None,
        };
        let qualifier = match alias {
            None => name.clone(),
            Some(alias) => {
                if !alias.columns.is_empty() {
                    let names = alias.columns.iter().map(|column| fold(&column.name));
                    columns = Some(names.collect());
                    for column in system_columns {
                        // DataFusion requires an alias for every column.
                        alias.columns.push(TableAliasColumnDef {
                            name: quoted(column),
                            data_type: None,
                        });
                    }
                }
                ObjectName::from(vec![alias.name.clone()])
            }
        };
        Ok(FromSource {
            qualifier: Some(qualifier),
            columns,
            system_columns,
            merged: Vec::new(),
        })
    }
}

/// Returns a source whose columns are not known before planning.
fn unknown(qualifier: Option<ObjectName>) -> FromSource {
    FromSource {
        qualifier,
        columns: None,
        system_columns: &[],
        merged: Vec::new(),
    }
}

/// Returns the USING constraint that is equivalent to a NATURAL join of the two sides.
fn natural(left: &[FromPart], right: &[FromPart]) -> Result<JoinConstraint, Error> {
    let Some(names) = from_sources::common(left, right) else {
        let what = "NATURAL JOIN of a subquery with `*`";
        let hint = "list the join columns with USING";
        return Err(Error::unsupported_with_hint(what, hint));
    };
    if names.is_empty() {
        return Ok(JoinConstraint::On(Expr::value(Value::Boolean(true))));
    }
    let names = names.iter().map(|name| vec![quoted(name)].into());
    Ok(JoinConstraint::Using(names.collect()))
}

/// The sides of a join whose columns `*` includes.
enum OutputSides {
    Left,
    Right,
    Both(JoinKind),
}

impl OutputSides {
    fn of(operator: &JoinOperator) -> Self {
        match operator {
            JoinOperator::LeftSemi(_) | JoinOperator::LeftAnti(_) => Self::Left,
            JoinOperator::RightSemi(_) | JoinOperator::RightAnti(_) => Self::Right,
            JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => Self::Both(JoinKind::Left),
            JoinOperator::Right(_) | JoinOperator::RightOuter(_) => Self::Both(JoinKind::Right),
            JoinOperator::FullOuter(_) => Self::Both(JoinKind::Full),
            _ => Self::Both(JoinKind::Inner),
        }
    }
}

fn constraint(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    match operator {
        JoinOperator::Join(constraint)
        | JoinOperator::Inner(constraint)
        | JoinOperator::Left(constraint)
        | JoinOperator::LeftOuter(constraint)
        | JoinOperator::Right(constraint)
        | JoinOperator::RightOuter(constraint)
        | JoinOperator::FullOuter(constraint)
        | JoinOperator::LeftSemi(constraint)
        | JoinOperator::RightSemi(constraint)
        | JoinOperator::LeftAnti(constraint)
        | JoinOperator::RightAnti(constraint) => Some(constraint),
        _ => None,
    }
}
