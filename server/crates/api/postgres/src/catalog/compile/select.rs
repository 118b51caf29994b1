//! Compiles the select list, GROUP BY, HAVING, DISTINCT and ORDER BY of one SELECT.

use std::collections::BTreeSet;
use std::ops::Range;

use kalam_sql::fold;
use sqlparser::ast::{
    self, Distinct, Expr, GroupByExpr, OrderByExpr, OrderBySort, SelectFlavor, SelectItem,
    SelectItemQualifiedWildcardKind, WildcardAdditionalOptions,
};

use super::{Compiler, Plan, Scalar, scope};
use crate::catalog::execute::select::{Select, StagedCalls};
use crate::catalog::execute::sort::SortKey;
use crate::catalog::{Result, identifiers, reject_if, syntax_error, unsupported};
use crate::protocol::error::sqlstate;
use crate::protocol::types::Column;
use crate::protocol::{Error, Type};

/// The select list.
#[derive(Default)]
struct Outputs {
    columns: Vec<Column>,
    /// For each column, its entries in the compiler's log of reads.
    reads: Vec<Range<usize>>,
    /// One expression for each column, followed by those that only ORDER BY and DISTINCT ON need.
    scalars: Vec<Scalar>,
}

impl Compiler {
    pub(super) fn select(
        &mut self,
        select: &ast::Select,
        order_by: &[OrderByExpr],
    ) -> Result<Plan> {
        let group_by = checked_group_by(select)?;
        let join = self.join(&select.from, select.selection.as_ref())?;
        let (start, side_effects) = (self.reads.len(), self.side_effects);
        self.scope.calls = Some(StagedCalls::default());
        let having = select
            .having
            .as_ref()
            .map(|having| self.expr_as(having, &Type::BOOL))
            .transpose()?;
        let is_too_early =
            |calls: &StagedCalls| !calls.sets.is_empty() || !calls.row_numbers.is_empty();
        reject_if(
            self.scope.calls.as_ref().is_some_and(is_too_early),
            "a window or set-returning function in HAVING",
        )?;
        let mut outputs = Outputs::default();
        for item in &select.projection {
            self.select_item(item, &mut outputs)?;
        }
        let (width, mut order) = (outputs.columns.len(), Vec::new());
        for item in order_by {
            order.push(sort_key(
                item,
                self.find_or_add_output(&item.expr, &mut outputs)?,
            )?);
        }
        let distinct = match &select.distinct {
            None | Some(Distinct::All) => None,
            Some(Distinct::Distinct) => Some((0..width).collect()),
            Some(Distinct::On(exprs)) => {
                let columns = exprs
                    .iter()
                    .map(|expr| self.find_or_add_output(expr, &mut outputs));
                Some(Vec::from_iter(columns.collect::<Result<BTreeSet<_>>>()?))
            }
        };
        let calls = self.scope.calls.take().unwrap_or_default();
        let is_grouped = !group_by.is_empty() || having.is_some() || !calls.aggregates.is_empty();
        let group_keys = is_grouped
            .then(|| self.group_keys(group_by, &outputs, start, &calls))
            .transpose()?;
        // An expression that is both an output and a group key is evaluated twice.
        reject_if(
            !group_by.is_empty() && self.side_effects > side_effects,
            "a function with side effects with GROUP BY",
        )?;
        let select = Select {
            join,
            group_keys,
            having,
            calls,
            outputs: outputs.scalars,
            width,
            order,
            distinct,
        };
        Ok(Plan::new(outputs.columns, move |run| select.rows(run)))
    }

    fn select_item(&mut self, item: &SelectItem, outputs: &mut Outputs) -> Result<()> {
        let (qualifier, options) = match item {
            SelectItem::UnnamedExpr(expr) => {
                return self.add_output(outputs, |this| this.expr(expr));
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                let name = scope::alias_name(alias)?;
                return self.add_output(outputs, |this| Ok(this.expr(expr)?.named(&name)));
            }
            SelectItem::Wildcard(options) => (Vec::new(), options),
            SelectItem::QualifiedWildcard(
                SelectItemQualifiedWildcardKind::ObjectName(name),
                options,
            ) => (identifiers::parts(name), options),
            _ => return Err(unsupported("this select item")),
        };
        reject_if(
            *options != WildcardAdditionalOptions::default(),
            "an option after *",
        )?;
        let columns = Vec::from_iter(
            self.scope
                .columns
                .iter()
                .filter(|one| one.is_in(&qualifier))
                .cloned(),
        );
        if columns.is_empty() {
            return Err(syntax_error(format!("{item} matches no FROM item")));
        }
        columns
            .iter()
            .try_for_each(|column| self.add_output(outputs, |this| Ok(this.read_column(column))))
    }

    fn add_output(
        &mut self,
        outputs: &mut Outputs,
        compile: impl FnOnce(&mut Self) -> Result<Scalar>,
    ) -> Result<()> {
        self.count_columns(1)?;
        let start = self.reads.len();
        let scalar = compile(self)?;
        let name = scalar.name.as_deref().unwrap_or("?column?");
        outputs
            .columns
            .push(Column::new(name, scalar.pg_type.clone()));
        outputs.reads.push(start..self.reads.len());
        outputs.scalars.push(scalar);
        Ok(())
    }

    fn find_or_add_output(&mut self, expr: &Expr, outputs: &mut Outputs) -> Result<usize> {
        self.count_columns(1)?;
        if let Some(position) = output_position(expr, &outputs.columns)? {
            return Ok(position);
        }
        let side_effects = self.side_effects;
        outputs.scalars.push(self.expr(expr)?);
        reject_if(
            self.side_effects > side_effects,
            "ordering by a function with side effects",
        )?;
        Ok(outputs.scalars.len() - 1)
    }

    /// Compiles GROUP BY, and checks that it covers the columns that were read since the log entry `start`.
    fn group_keys(
        &mut self,
        group_by: &[Expr],
        outputs: &Outputs,
        start: usize,
        calls: &StagedCalls,
    ) -> Result<Vec<Scalar>> {
        let (end, mut keys, mut positions) = (self.reads.len(), Vec::new(), BTreeSet::new());
        self.count_columns(group_by.len())?;
        for expr in group_by {
            // Unlike in ORDER BY, an input column takes precedence over an output column.
            let is_input = match expr {
                Expr::Identifier(name) => {
                    scope::find(&self.scope.columns, &[fold(name)])?.is_some()
                }
                _ => false,
            };
            match output_position(expr, &outputs.columns)? {
                Some(position) if !is_input => positions.extend([position]),
                _ => keys.push(self.expr(expr)?),
            }
        }
        for position in positions {
            keys.push(outputs.scalars[position].clone());
            self.reads
                .extend_from_within(outputs.reads[position].clone());
        }
        let (used, grouped) = (
            BTreeSet::from_iter(&self.reads[start..end]),
            BTreeSet::from_iter(&self.reads[end..]),
        );
        reject_if(
            calls.slots().any(|slot| grouped.contains(&(slot, 0))),
            "grouping by an aggregate, window or set-returning function",
        )?;
        let mut slot_with_grouped_oid = None;
        for one in &self.scope.columns {
            let (read, name) = ((one.slot, one.position), &one.column.name);
            // The leading oid is the primary key of a catalog table, so it determines the other columns.
            if grouped.contains(&read) && name == "oid" {
                slot_with_grouped_oid = Some(one.slot);
            }
            if used.contains(&read)
                && !grouped.contains(&read)
                && slot_with_grouped_oid != Some(one.slot)
            {
                let message =
                    format!("column \"{name}\" must appear in GROUP BY or in an aggregate");
                return Err(Error::new(sqlstate::GROUPING_ERROR, message));
            }
        }
        Ok(keys)
    }
}

pub(super) fn sort_key(item: &OrderByExpr, column: usize) -> Result<SortKey> {
    reject_if(item.with_fill.is_some(), "WITH FILL")?;
    let is_descending = item.options.sort == Some(OrderBySort::Desc);
    Ok(SortKey {
        column,
        is_descending,
        has_nulls_first: item.options.nulls_first.unwrap_or(is_descending),
    })
}

/// Returns the result column that an expression refers to by name or by number.
pub(super) fn output_position(expr: &Expr, columns: &[Column]) -> Result<Option<usize>> {
    match expr {
        Expr::Identifier(name) => {
            let name = fold(name);
            Ok(columns.iter().position(|column| column.name == name))
        }
        Expr::Value(value) => match value.to_string().parse::<usize>() {
            Ok(number) if (1..=columns.len()).contains(&number) => Ok(Some(number - 1)),
            _ => Err(syntax_error(format!(
                "position {value} is not in the select list"
            ))),
        },
        _ => Ok(None),
    }
}

/// Rejects the clauses that are not implemented, and returns the GROUP BY items.
fn checked_group_by(select: &ast::Select) -> Result<&[Expr]> {
    // The pattern lists every field, so that a clause in a new version of sqlparser cannot be overlooked.
    match select {
        ast::Select {
            select_token: _,
            distinct: _,
            projection: _,
            from: _,
            selection: _,
            having: _,
            top_before_distinct: _,
            window_before_qualify: _,
            optimizer_hints: _,
            select_modifiers: None,
            top: None,
            exclude: None,
            into: None,
            prewhere: None,
            qualify: None,
            value_table_mode: None,
            flavor: SelectFlavor::Standard,
            group_by: GroupByExpr::Expressions(items, modifiers),
            lateral_views,
            connect_by,
            cluster_by,
            distribute_by,
            sort_by,
            named_window,
        } if modifiers.is_empty()
            && lateral_views.is_empty()
            && connect_by.is_empty()
            && cluster_by.is_empty()
            && distribute_by.is_empty()
            && sort_by.is_empty()
            && named_window.is_empty() =>
        {
            Ok(items)
        }
        _ => Err(unsupported("INTO, WINDOW or a non-standard clause")),
    }
}
