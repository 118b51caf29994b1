//! Compiles the set-returning functions in FROM.

use kalam_link_core::DataType;
use kalam_model::Field;
use kalam_sql::expr_tree::{Origin, SqlType, Ty};
use kalam_sql::query_shape::JoinKind;
use kalam_sql::set_function::{Elements, SetFunctionCall};

use super::Compiler;
use super::names::SourceColumn;
use crate::{FunctionColumn, Relation};

impl Compiler<'_, '_> {
    /// Adds a call as the last source of the current block. Its arguments can read the preceding sources.
    pub(super) fn add_function(
        &mut self,
        call: &SetFunctionCall<'_>,
        kind: JoinKind,
    ) -> Option<()> {
        self.current.names.visible = 0..self.current.names.sources.len();
        let (width, mut columns, mut names) = (self.current.block.width, Vec::new(), Vec::new());
        for ((array, elements), name) in call.arrays().into_iter().zip(call.column_names()) {
            let (array, index) = (self.value(&array)?, columns.len());
            let is_json = matches!(
                array.sql_type.ty(),
                Ty::Known(DataType::Json | DataType::Text)
            );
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
        let current = &mut self.current;
        // A correlated subquery in an argument would be computed only after the joins.
        (current.block.width == width).then_some(())?;
        let relation = Relation::Function(current.block.functions.len());
        current.block.functions.push(columns);
        current.add_derived(relation, vec![call.qualifier()], names, kind)?;
        current.names.sources.last_mut()?.is_scalar = call.is_scalar();
        Some(())
    }
}
