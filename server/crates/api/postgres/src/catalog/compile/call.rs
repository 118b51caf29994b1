//! Compiles calls of scalar, set-returning, aggregate and window functions.

use sqlparser::ast::{
    self, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArgumentList, FunctionArguments, OrderByExpr, WindowSpec, WindowType,
};

use super::select::sort_key;
use super::{Compiler, Scalar, Slots, VOLATILE};
use crate::catalog::execute::Slot;
use crate::catalog::execute::aggregate::{Aggregate, AggregateCall};
use crate::catalog::execute::select::{RowNumber, StagedCalls};
use crate::catalog::execute::sort::SortKey;
use crate::catalog::functions::{self, Function};
use crate::catalog::value::Value;
use crate::catalog::{Result, identifiers, reject_if, types, unsupported};
use crate::protocol::Type;

impl Compiler {
    pub(super) fn function(&mut self, call: &ast::Function) -> Result<Scalar> {
        let ast::Function {
            name,
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args,
            filter,
            null_treatment: None,
            over,
            within_group,
        } = call
        else {
            return Err(unsupported("this form of function call"));
        };
        reject_if(!within_group.is_empty(), "WITHIN GROUP")?;
        let name = identifiers::builtin_name(name);
        let is_plain = |list: &FunctionArgumentList| {
            filter.is_none() && list.clauses.is_empty() && list.duplicate_treatment.is_none()
        };
        let scalar = match (args, over, Aggregate::by_name(&name)) {
            (FunctionArguments::None, None, _) => self.call_with(&name, []),
            (FunctionArguments::Subquery(query), None, _) if name == "array" => {
                self.array_subquery(query)
            }
            (FunctionArguments::List(list), None, Some(function)) => {
                self.aggregate(function, list, filter.as_deref())
            }
            (FunctionArguments::List(list), None, _) if is_plain(list) => {
                self.call_with(&name, positional(&list.args)?)
            }
            (FunctionArguments::List(list), Some(WindowType::WindowSpec(window)), _)
                if name == "row_number" && is_plain(list) && list.args.is_empty() =>
            {
                self.row_number(window)
            }
            _ => Err(unsupported(format_args!("this form of {name}()"))),
        };
        Ok(scalar?.named(&name))
    }

    /// Compiles a call within an expression.
    pub(super) fn call_with<'e>(
        &mut self,
        name: &str,
        arguments: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Scalar> {
        let (arguments, reads) = self.tracked(|this| this.exprs(arguments))?;
        if name == "coalesce" {
            return self.coalesce(arguments);
        }
        let (call, function) = self.call(name, arguments)?;
        if !function.returns_set {
            return Ok(call.named(name));
        }
        reject_if(name == "pg_get_keywords", "pg_get_keywords() outside FROM")?;
        self.staged(|_, calls, slot| {
            reject_if(
                calls.sets.iter().any(|(slot, _)| reads.contains(slot)),
                "nesting set-returning functions",
            )?;
            calls.sets.push((slot, call.clone()));
            Ok(call.pg_type)
        })
    }

    /// Compiles a call. A set-returning call has the type of its rows, but evaluates to an array of them.
    pub(super) fn call(
        &mut self,
        name: &str,
        arguments: Vec<Scalar>,
    ) -> Result<(Scalar, &'static Function)> {
        let given = Vec::from_iter(arguments.iter().map(|one| one.pg_type.clone()));
        let (function, parameters, result) = functions::resolve(name, &given)?;
        let arguments = self.coerce_each(arguments, &parameters)?;
        if function.is_volatile {
            self.reads.push((VOLATILE, 0));
        }
        self.side_effects += usize::from(function.has_side_effects);
        let call = Scalar::new(result, move |run| {
            let values = run.eval_all(&arguments)?;
            function.call(run, &values, &parameters)
        });
        Ok((call, function))
    }

    fn coerce_each(&mut self, arguments: Vec<Scalar>, parameters: &[Type]) -> Result<Vec<Scalar>> {
        reject_if(
            arguments.len() != parameters.len(),
            "this number of arguments",
        )?;
        arguments
            .into_iter()
            .zip(parameters)
            .map(|(one, to)| self.coerce(one, to))
            .collect()
    }

    fn coalesce(&mut self, arguments: Vec<Scalar>) -> Result<Scalar> {
        let (arguments, pg_type) = self.unify(&Type::UNKNOWN, arguments)?;
        Ok(Scalar::new(pg_type, move |run| {
            let mut results = arguments.iter().map(|one| one.eval(run));
            results
                .find(|result| *result != Ok(Value::Null))
                .unwrap_or(Ok(Value::Null))
        }))
    }

    /// Compiles a call that an earlier stage of the SELECT computes. `register` returns the result type.
    fn staged(
        &mut self,
        register: impl FnOnce(&mut Self, &mut StagedCalls, Slot) -> Result<Type>,
    ) -> Result<Scalar> {
        let Some(mut calls) = self.scope.calls.take() else {
            return Err(unsupported(
                "this position of an aggregate, window or set-returning function",
            ));
        };
        let slot = self.new_slot()?;
        let pg_type = register(self, &mut calls, slot)?;
        self.scope.calls = Some(calls);
        Ok(self.read(slot, 0, pg_type))
    }

    fn aggregate(
        &mut self,
        function: Aggregate,
        list: &FunctionArgumentList,
        filter: Option<&Expr>,
    ) -> Result<Scalar> {
        self.staged(|this, calls, slot| {
            let start = this.reads.len();
            let arguments = match (function, list.args.as_slice()) {
                (Aggregate::Count, [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) => {
                    vec![Scalar::constant(Type::BOOL, true.into())]
                }
                (_, arguments) => this.exprs(positional(arguments)?)?,
            };
            let first = arguments
                .first()
                .map_or(Type::TEXT, |first| types::or_text(&first.pg_type));
            let (parameters, result) = function.signature(first)?;
            let mut inputs = this.coerce_each(arguments, &parameters)?;
            let order = match list.clauses.as_slice() {
                [] => Vec::new(),
                [FunctionArgumentClause::OrderBy(items)] => {
                    this.append_sort_values(items, &mut inputs)?
                }
                _ => return Err(unsupported("this clause of an aggregate")),
            };
            let filter = filter
                .map(|filter| this.expr_as(filter, &Type::BOOL))
                .transpose()?;
            // The aggregated columns are removed from the log, because GROUP BY need not list them.
            let reads = this.reads.split_off(start);
            let own = Slots::from_iter(this.scope.columns.iter().map(|column| column.slot));
            this.reads
                .extend(reads.iter().filter(|(slot, _)| !own.contains(slot)));
            reject_if(
                !reads.is_empty() && this.reads[start..] == reads,
                "an aggregate of only outer values",
            )?;
            let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
            calls.aggregates.push(AggregateCall {
                slot,
                function,
                inputs,
                order,
                filter,
                is_distinct,
            });
            Ok(result)
        })
    }

    fn row_number(&mut self, window: &WindowSpec) -> Result<Scalar> {
        reject_if(
            window.window_name.is_some() || window.window_frame.is_some(),
            "a named window or a window frame",
        )?;
        self.staged(|this, calls, slot| {
            let (partition, mut sort_values) = (this.exprs(&window.partition_by)?, Vec::new());
            let order = this.append_sort_values(&window.order_by, &mut sort_values)?;
            calls.row_numbers.push(RowNumber {
                slot,
                partition,
                sort_values,
                order,
            });
            Ok(Type::INT8)
        })
    }

    fn append_sort_values(
        &mut self,
        items: &[OrderByExpr],
        values: &mut Vec<Scalar>,
    ) -> Result<Vec<SortKey>> {
        let keys = items
            .iter()
            .zip(values.len()..)
            .map(|(item, column)| sort_key(item, column));
        values.extend(self.exprs(items.iter().map(|item| &item.expr))?);
        keys.collect()
    }
}

pub(super) fn positional(arguments: &[FunctionArg]) -> Result<Vec<&Expr>> {
    let exprs = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => Err(unsupported("a named or wildcard argument")),
    });
    exprs.collect()
}
