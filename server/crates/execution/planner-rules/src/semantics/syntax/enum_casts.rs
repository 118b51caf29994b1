//! Plans a cast to an enum type as a function, from which [`enum_order`](crate::semantics::enum_order) learns the type.

use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::DataType as ArrowType;
use datafusion::common::{Result, plan_err};
use datafusion::logical_expr::ScalarUDF;
use kalam_link_core::quote;
use kalam_model::{EnumType, TableId};
use kalam_sql::ast::{CastKind, Expr, Ident, Query};
use kalam_sql::enum_names::inline_cast;
use kalam_sql::enum_names::{inline_type, stored_type, written_name};
use kalam_sql::expr_tree::simple_call;
use kalam_sql::functions::enums::find_label;
use kalam_sql::functions::syntax::is_list_of_strings;
use kalam_sql::{call, element_type, walk};

use super::expression_builders::{cast, take};
use super::operators::as_marked_list;
use crate::semantics::declared_arrays::mark;
use crate::semantics::functions::scalar_function::{Kernel, as_strings, sql_error};

/// Replaces each cast to an enum type with a call whose name is the encoded type.
pub fn rewrite_enum_casts(query: &mut Query, resolve: impl Fn(&TableId) -> Option<Arc<EnumType>>) {
    // A call would hide the elements of `= ANY (ARRAY[…]::type[])`.
    let _ = walk::expressions_mut(query, |whole| {
        if let Some(list) = as_marked_list(whole).or_else(|| enum_range(whole, &resolve)) {
            *whole = list;
            if is_list_of_strings(whole) {
                mark(whole, String::new());
            }
        }
        ControlFlow::<()>::Continue(())
    });
    let _ = walk::expressions_mut(query, |whole| {
        if let Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            expr,
            data_type,
            ..
        } = whole
            && let Some(of) = inline_type(data_type)
                .or_else(|| resolve(&written_name(element_type(data_type).unwrap_or(data_type))?))
        {
            let text = cast(take(expr), stored_type(data_type));
            *whole = Expr::Function(call(Ident::with_quote('"', of.encode()).into(), vec![text]));
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Returns the labels of `enum_range(NULL::type)` as an array of that type.
fn enum_range(whole: &Expr, resolve: impl Fn(&TableId) -> Option<Arc<EnumType>>) -> Option<Expr> {
    let Expr::Function(function) = whole else {
        return None;
    };
    let (_, arguments) = simple_call(function).filter(|(name, _)| name == "enum_range")?;
    let [Expr::Cast { data_type, .. }] = &arguments[..] else {
        return None;
    };
    let of = inline_type(data_type)
        .or_else(|| resolve(&written_name(data_type)?))
        .filter(|of| !of.is_citext())?;
    let labels = Vec::from_iter(of.labels.iter().map(|label| quote::literal(label))).join(", ");
    kalam_sql::parse_expr(&inline_cast(&format!("ARRAY[{labels}]"), &of, "[]")).ok()
}

/// Returns the function for a name that [`rewrite_enum_casts`] has generated.
#[must_use]
pub fn enum_cast(name: &str) -> Option<Arc<ScalarUDF>> {
    Some(Arc::new(EnumCast(EnumType::decode(name)?).function()))
}

/// The function that checks a label or a list of labels, and returns it unchanged.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct EnumCast(pub Arc<EnumType>);

impl EnumCast {
    fn check(&self, values: &ArrayRef) -> Result<()> {
        if let Some(lists) = values.as_list_opt::<i32>() {
            return lists
                .iter()
                .flatten()
                .try_for_each(|list| self.check(&list));
        }
        for text in as_strings(values)?.iter().flatten() {
            find_label(&self.0, text).map_err(sql_error)?;
        }
        Ok(())
    }
}

impl Kernel for EnumCast {
    fn name(&self) -> &'static str {
        "enum_cast"
    }

    fn result_type(&self, types: &[ArrowType]) -> Result<ArrowType> {
        match types {
            [only] => Ok(only.clone()),
            _ => plan_err!("a cast takes one value"),
        }
    }

    fn compute(&self, columns: &[ArrayRef], _: &ArrowType) -> Result<ArrayRef> {
        self.check(&columns[0]).map(|()| Arc::clone(&columns[0]))
    }
}
