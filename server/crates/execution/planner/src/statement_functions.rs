//! The SQL functions whose values depend on the caller or on the statement's time.
//!
//! Queries are planned with placeholders that have the name and type of these functions but no value, so that a plan
//! can be cached and shared between callers (I8). Each execution replaces the placeholders with its own functions.

mod generated_ids;
mod now_and_current_user;
mod routine_result;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::{DataType as ArrowType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature,
};
use kalam_model::UserId;
use kalam_query_runtime::context::statement_context::StatementContext;

/// The functions of one statement, by name and alias.
pub(crate) struct StatementFunctions {
    functions: BTreeMap<String, Arc<ScalarUDF>>,
    /// The replacements for DataFusion's functions that read the clock in UTC.
    local_clocks: Vec<Arc<ScalarUDF>>,
}

impl StatementFunctions {
    pub fn new(context: &StatementContext, user: &UserId) -> Self {
        let mut functions = BTreeMap::new();
        for function in generated_ids::all(&context.ids, context.now)
            .into_iter()
            .chain(now_and_current_user::all(
                user,
                context.current_schema(),
                context.transaction_start,
            ))
            .chain([routine_result::function(context.routine_results.clone())])
            .map(Arc::new)
        {
            for alias in function.aliases() {
                functions.insert(alias.clone(), Arc::clone(&function));
            }
            functions.insert(function.name().to_owned(), function);
        }
        Self {
            functions,
            local_clocks: now_and_current_user::local_clocks(
                context.time_zone,
                context.transaction_start,
            ),
        }
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.functions.keys()
    }

    pub fn placeholder(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let function = self.functions.get(name)?;
        let field = function
            .return_field_from_args(ReturnFieldArgs {
                arg_fields: &[],
                scalar_arguments: &[],
            })
            .ok()?;
        Some(Arc::new(ScalarUDF::new_from_impl(PlaceholderFunction {
            name: function.name().to_owned(),
            signature: function.signature().clone(),
            field,
        })))
    }

    pub fn bind_plan(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        Ok(plan
            .transform_up_with_subqueries(|node| node.map_expressions(|expr| self.bind(expr)))?
            .data)
    }

    pub fn bind(&self, expr: Expr) -> Result<Transformed<Expr>> {
        expr.transform_up(|part| {
            Ok(match part {
                Expr::ScalarFunction(mut call) if call.func.inner().is::<PlaceholderFunction>() => {
                    call.func = Arc::clone(&self.functions[call.name()]);
                    Transformed::yes(Expr::ScalarFunction(call))
                }
                Expr::ScalarFunction(mut call) => {
                    match self
                        .local_clocks
                        .iter()
                        .find(|own| own.name() == call.name())
                    {
                        Some(clock) => {
                            call.func = Arc::clone(clock);
                            Transformed::yes(Expr::ScalarFunction(call))
                        }
                        None => Transformed::no(Expr::ScalarFunction(call)),
                    }
                }
                other => Transformed::no(other),
            })
        })
    }
}

/// A function with the name and type of a statement function. It must be replaced before execution.
#[derive(Debug, PartialEq, Eq, Hash)]
struct PlaceholderFunction {
    name: String,
    signature: Signature,
    field: FieldRef,
}

impl ScalarUDFImpl for PlaceholderFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[ArrowType]) -> Result<ArrowType> {
        Ok(self.field.data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::clone(&self.field))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{}() was not bound to its statement", self.name)
    }
}
