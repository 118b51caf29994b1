//! Compiles the set-returning functions in FROM, and VALUES.

use kalam_functions::result_types::is_integer;
use kalam_link_core::DataType;
use kalam_model::Field;
use kalam_sql::expr_tree::{Origin, SqlType, Ty};
use kalam_sql::fold;
use kalam_sql::functions::syntax::string_literal;
use kalam_sql::query_shape::JoinKind;
use kalam_sql::set_function::{Elements, SeriesCall, SetFunctionCall};
use sqlparser::ast;

use super::names::{SourceColumn, column_aliases};
use super::{Compiler, Operand, PendingBlock, computed_field};
use crate::{FunctionColumn, Relation, SetFunction};

/// The maximum number of values in VALUES. Each is compiled and bound as an expression of its own.
const VALUES_MAX: usize = 1_000;

impl Compiler<'_, '_> {
    /// Adds a call as the last source of the current block. Its arguments can read the preceding sources.
    pub(super) fn add_function(
        &mut self,
        call: &SetFunctionCall<'_>,
        kind: JoinKind,
    ) -> Option<()> {
        self.current.names.visible = 0..self.current.names.sources.len();
        let (width, mut columns, mut names) = (self.current.block.width, Vec::new(), Vec::new());
        let mut is_inferred = false;
        for ((array, elements), name) in call.arrays().into_iter().zip(call.column_names()) {
            let (array, index) = (self.value(&array)?, columns.len());
            let is_json = matches!(
                array.sql_type.ty(),
                Ty::Known(DataType::Json | DataType::Text)
            );
            is_inferred |= matches!(array.sql_type, SqlType::InferredArray(..));
            let sql_type = match (elements, array.sql_type) {
                (Elements::Json, _) if is_json => SqlType::of_column(DataType::Json, None),
                (Elements::Text, _) if is_json => SqlType::of_column(DataType::Text, None),
                (Elements::Typed, SqlType::Array(element, None)) => {
                    SqlType::of_column(element, None)
                }
                (Elements::Typed, SqlType::InferredArray(element, None)) => match element {
                    DataType::Uuid | DataType::Json => return None,
                    DataType::Decimal { .. } => SqlType::of_column(element, None),
                    _ => SqlType::computed(element, Origin::Plain),
                },
                _ => return None,
            };
            let data_type = sql_type.ty().known()?;
            columns.push(FunctionColumn {
                array: array.id,
                elements,
                data_type,
            });
            names.push(SourceColumn {
                sql_type,
                ..SourceColumn::new(Field::new(name, data_type, index))
            });
        }
        let (current, function) = (&mut self.current, SetFunction::Elements(columns));
        current.add_set_function(function, width, call.qualifier(), names, kind)?;
        let source = current.names.sources.last_mut()?;
        source.is_scalar = call.is_scalar();
        // The planner generates a name for the elements of its own lists.
        source.allows_wildcard = !(is_inferred && call.is_scalar());
        Some(())
    }

    /// Like [`add_function`](Self::add_function), for `generate_series`.
    pub(super) fn add_series(&mut self, call: &SeriesCall<'_>, kind: JoinKind) -> Option<()> {
        self.current.names.visible = 0..self.current.names.sources.len();
        let width = self.current.block.width;
        let (start, stop) = (self.expr(call.bounds[0])?, self.expr(call.bounds[1])?);
        let is_time = (start.sql_type.ty().known()).is_some_and(|own| !is_integer(own));
        let step = match call.step {
            None => None,
            Some(step) if is_time && string_literal(step).is_some() => {
                Some(self.expr(&interval(step))?)
            }
            Some(step) => Some(self.expr(step)?),
        };
        let sql_type = series_type(&start.sql_type, &stop.sql_type, step.as_ref())?;
        // The planner applies the session's time zone to a series of instants.
        let is_local = |own: &SqlType| own.ty() == Ty::Known(DataType::Timestamp);
        if is_time && kalam_sql::Zone::of_session().is_some() {
            (is_local(&start.sql_type) && is_local(&stop.sql_type)).then_some(())?;
        }
        let (current, mut bounds) = (&mut self.current, [start.id, stop.id]);
        if sql_type.ty() != Ty::Known(DataType::BigInt) {
            for bound in &mut bounds {
                *bound = current.block.cast(*bound, sql_type.ty())?;
            }
        }
        let renamed = call.alias.filter(|alias| !alias.columns.is_empty());
        let name = renamed.map_or(Some("value".to_owned()), |alias| {
            column_aliases(&alias.columns, 1)?.pop()
        })?;
        let qualifier = call
            .alias
            .map_or(SeriesCall::NAME.to_owned(), |alias| fold(&alias.name));
        let function = SetFunction::Series {
            bounds,
            step: step.map(|step| step.id),
        };
        current.add_set_function(
            function,
            width,
            qualifier,
            vec![computed_column(name, 0, sql_type)],
            kind,
        )?;
        let source = current.names.sources.last_mut()?;
        source.is_scalar = renamed.is_none();
        // The planner names the column after the alias if any clause uses that name.
        source.allows_wildcard = call.alias.is_none() || renamed.is_some();
        Some(())
    }

    /// Compiles VALUES into the only source of the current block.
    pub(super) fn values(&mut self, values: &ast::Values) -> Option<()> {
        let count = values.rows.first()?.len();
        let is_plain = !values.explicit_row
            && !values.value_keyword
            && values.rows.iter().all(|row| row.len() == count);
        (is_plain && count * values.rows.len() <= VALUES_MAX).then_some(())?;
        let (mut types, mut rows) = (vec![SqlType::Null; count], Vec::new());
        for row in &values.rows {
            let mut cells = Vec::with_capacity(count);
            for (cell, common) in row.iter().zip(&mut types) {
                let cell = self
                    .value(cell)
                    .filter(|value| keeps_type_in_values(&value.sql_type, cell))?;
                *common = common.union(&cell.sql_type)?;
                cells.push(cell.id);
            }
            rows.push(cells);
        }
        let current = &mut self.current;
        for (cell, common) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(&types)) {
            *cell = current.block.cast(*cell, common.ty())?;
        }
        let column =
            |(index, sql_type)| computed_column(format!("column{}", index + 1), index, sql_type);
        let columns = types.into_iter().enumerate().map(column).collect();
        current.add_set_function(
            SetFunction::Values(rows),
            0,
            String::new(),
            columns,
            JoinKind::Inner,
        )
    }
}

impl PendingBlock<'_> {
    /// Adds a source. `width` is that of the working row before its expressions were compiled.
    fn add_set_function(
        &mut self,
        function: SetFunction,
        width: usize,
        qualifier: String,
        columns: Vec<SourceColumn>,
        kind: JoinKind,
    ) -> Option<()> {
        // A correlated subquery in an argument would be computed only after the joins.
        (self.block.width == width).then_some(())?;
        let relation = Relation::Function(self.block.functions.len());
        self.block.functions.push(function);
        self.add_derived(relation, vec![qualifier], columns, kind)
    }
}

fn interval(text: &ast::Expr) -> ast::Expr {
    ast::Expr::Interval(ast::Interval {
        value: Box::new(text.clone()),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    })
}

fn series_type(start: &SqlType, stop: &SqlType, step: Option<&Operand>) -> Option<SqlType> {
    use DataType::{Date, DateTime, Timestamp};
    let mut arguments = [start, stop]
        .into_iter()
        .chain(step.map(|own| &own.sql_type));
    let step = step.map(|step| step.sql_type.ty());
    if step != Some(Ty::Interval) {
        let types = || [start.ty(), stop.ty()].into_iter().chain(step);
        // Three parameters may be times and an interval.
        let counts = types().filter_map(Ty::known).all(is_integer)
            && (step.is_none() || types().any(|own| own.known().is_some()));
        let origin = match arguments.any(|own| own.origin() > Origin::Plain) {
            true => Origin::BigInt,
            false => Origin::Plain,
        };
        return counts.then_some(SqlType::Stored(DataType::BigInt, origin));
    }
    let (data_type, origin) = match (start.ty().known()?, stop.ty().known()?) {
        // PostgreSQL converts dates to timestamps with a time zone here.
        (Date, Date) => (Timestamp, Origin::Instant),
        (Date | Timestamp, Date | Timestamp | DateTime) => {
            (Timestamp, start.origin().max(stop.origin()))
        }
        (DateTime, Date | Timestamp | DateTime) => (DateTime, Origin::Plain),
        _ => return None,
    };
    Some(SqlType::computed(data_type, origin))
}

/// Returns false for the types that the planner keeps in VALUES only if all rows are written alike.
const fn keeps_type_in_values(sql_type: &SqlType, cell: &ast::Expr) -> bool {
    match sql_type {
        SqlType::Stored(DataType::Json, _) => matches!(
            cell,
            ast::Expr::Cast {
                data_type: ast::DataType::JSON,
                ..
            }
        ),
        SqlType::Stored(own, _) => !matches!(own, DataType::Uuid | DataType::Embedding(_)),
        other => matches!(other, SqlType::Null | SqlType::Interval),
    }
}

fn computed_column(name: String, index: usize, sql_type: SqlType) -> SourceColumn {
    let column = SourceColumn::new(computed_field(name, index, &sql_type));
    SourceColumn { sql_type, ..column }
}
