//! Compiles comparisons and the other predicates: IS, IN, ANY, ALL, BETWEEN, LIKE and EXISTS.

use std::cell::OnceCell;
use std::collections::HashSet;

use sqlparser::ast::{BinaryOperator, Expr, Query};

use super::operator::{fold_logic, symbol};
use super::{Compiler, Scalar, cached};
use crate::catalog::execute::Execution;
use crate::catalog::functions::patterns;
use crate::catalog::value::Value;
use crate::catalog::{Result, reject_if, types, unsupported};
use crate::protocol::Type;

type Comparison = Box<dyn Fn(&mut Execution<'_>, &Value, &Value) -> Result<Value>>;

#[derive(Clone, Copy, PartialEq)]
enum Quantifier {
    Any,
    All,
}

/// The right side of IN, ANY or ALL.
enum Candidates<'e> {
    List(&'e [Expr]),
    Subquery(&'e Query),
    Array(&'e Expr),
}

impl Compiler {
    pub(super) fn compare(&mut self, left: Scalar, symbol: &str, right: Scalar) -> Result<Scalar> {
        let (left, right) = self.unify_pair(left, right)?;
        let comparison = comparison(symbol, &left.pg_type)?;
        Ok(left.combine(right, Type::BOOL, comparison))
    }

    pub(super) fn predicate(&mut self, whole: &Expr) -> Result<Scalar> {
        use Candidates::{Array, List, Subquery};
        use Quantifier::{All, Any};
        let (scalar, is_negated) = match whole {
            Expr::IsNull(expr) => (self.is(expr, None), false),
            Expr::IsNotNull(expr) => (self.is(expr, None), true),
            Expr::IsTrue(expr) => (self.is(expr, Some(true)), false),
            Expr::IsNotTrue(expr) => (self.is(expr, Some(true)), true),
            Expr::IsFalse(expr) => (self.is(expr, Some(false)), false),
            Expr::IsNotFalse(expr) => (self.is(expr, Some(false)), true),
            Expr::IsDistinctFrom(left, right) => (self.is_distinct(left, right), false),
            Expr::IsNotDistinctFrom(left, right) => (self.is_distinct(left, right), true),
            Expr::InList {
                expr,
                list,
                negated,
            } => (self.quantified(expr, "=", Any, List(list)), *negated),
            Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => (
                self.quantified(expr, "=", Any, Subquery(subquery)),
                *negated,
            ),
            Expr::AnyOp {
                left,
                compare_op,
                right,
                ..
            } => (
                self.quantified(left, &symbol(compare_op), Any, Array(right)),
                false,
            ),
            Expr::AllOp {
                left,
                compare_op,
                right,
            } => (
                self.quantified(left, &symbol(compare_op), All, Array(right)),
                false,
            ),
            Expr::Between {
                expr,
                negated,
                low,
                high,
            } => (self.between([expr, low, high]), *negated),
            Expr::Exists { subquery, negated } => (self.exists(subquery), *negated),
            _ => (self.like(whole), false),
        };
        Ok(scalar?.negate_if(is_negated))
    }

    fn is(&mut self, operand: &Expr, expected: Option<bool>) -> Result<Scalar> {
        let operand = match expected {
            Some(_) => self.expr_as(operand, &Type::BOOL)?,
            None => self.expr(operand)?,
        };
        Ok(operand.map(Type::BOOL, move |value| (value == expected.into()).into()))
    }

    fn is_distinct(&mut self, left: &Expr, right: &Expr) -> Result<Scalar> {
        // sqlparser reads `a IS DISTINCT FROM b AND c` as `a IS DISTINCT FROM (b AND c)`.
        let is_misparsed = matches!(
            right,
            Expr::BinaryOp {
                op: BinaryOperator::And | BinaryOperator::Or,
                ..
            }
        );
        reject_if(
            is_misparsed,
            "IS DISTINCT FROM without parentheses before AND or OR",
        )?;
        let (left, right) = (self.expr(left)?, self.expr(right)?);
        let (left, right) = self.unify_pair(left, right)?;
        Ok(Scalar::new(Type::BOOL, move |run| {
            Ok((left.eval(run)? != right.eval(run)?).into())
        }))
    }

    fn between(&mut self, [value, low, high]: [&Expr; 3]) -> Result<Scalar> {
        let operands = self.exprs([low, value, high])?;
        let (operands, pg_type) = self.unify(&Type::UNKNOWN, operands)?;
        let is_ordered = comparison("<=", &pg_type)?;
        Ok(Scalar::new(Type::BOOL, move |run| {
            let values = run.eval_all(&operands)?;
            fold_logic(
                false,
                values
                    .windows(2)
                    .map(|pair| is_ordered(run, &pair[0], &pair[1])),
            )
        }))
    }

    fn exists(&mut self, query: &Query) -> Result<Scalar> {
        let side_effects = self.side_effects;
        let plan = self.query(query)?;
        reject_if(
            self.side_effects > side_effects,
            "a function with side effects in EXISTS",
        )?;
        Ok(Scalar::new(Type::BOOL, move |run| {
            Ok((!plan.rows(run)?.is_empty()).into())
        })
        .named("exists"))
    }

    fn like(&mut self, whole: &Expr) -> Result<Scalar> {
        let (Expr::Like {
            negated,
            any: false,
            expr,
            pattern,
            escape_char,
        }
        | Expr::ILike {
            negated,
            any: false,
            expr,
            pattern,
            escape_char,
        }) = whole
        else {
            return Err(unsupported(format_args!(
                "the expression `{:.60}`",
                whole.to_string()
            )));
        };
        let symbol = if matches!(whole, Expr::Like { .. }) {
            "~~"
        } else {
            "~~*"
        };
        let (text, mut pattern) = (self.expr_as(expr, &Type::TEXT)?, self.expr(pattern)?);
        if let Some(escape) = escape_char {
            let arguments = vec![pattern, self.expr(escape)?];
            pattern = self.call("like_escape", arguments)?.0;
        }
        Ok(self.compare(text, symbol, pattern)?.negate_if(*negated))
    }

    fn quantified(
        &mut self,
        left: &Expr,
        symbol: &str,
        quantifier: Quantifier,
        right: Candidates<'_>,
    ) -> Result<Scalar> {
        let left = self.expr(left)?;
        let (mut array, reads) = self.tracked(|this| match right {
            Candidates::List(items) => this.array(items, &left.pg_type),
            Candidates::Subquery(query) => this.array_subquery(query),
            Candidates::Array(Expr::Subquery(query)) => this.array_subquery(query),
            Candidates::Array(array) => this.expr(array),
        })?;
        if array.pg_type == Type::UNKNOWN {
            array = self.cast(array, &types::array_of(&types::or_text(&left.pg_type))?);
        }
        let element = types::element(&array.pg_type)
            .ok_or_else(|| types::mismatch(&array.pg_type, &Type::ANYARRAY))?;
        let left = self.coerce(left, element)?;
        if reads.is_empty()
            && matches!(
                (symbol, quantifier),
                ("=", Quantifier::Any) | ("<>", Quantifier::All)
            )
        {
            return Ok(hashed_membership(left, array).negate_if(quantifier == Quantifier::All));
        }
        let comparison = comparison(symbol, element)?;
        Ok(Scalar::new(Type::BOOL, move |run| {
            let (left, array) = (left.eval(run)?, array.eval(run)?);
            if array.is_null() {
                return Ok(Value::Null);
            }
            let results = array
                .items()
                .iter()
                .map(|item| comparison(run, &left, item));
            fold_logic(quantifier == Quantifier::Any, results)
        }))
    }
}

/// Compiles `left = ANY (array)` for a constant array. SQLAlchemy passes the names of all tables this way.
fn hashed_membership(left: Scalar, array: Scalar) -> Scalar {
    let cell = OnceCell::new();
    Scalar::new(Type::BOOL, move |run| {
        let set = cached(&cell, || match array.eval(run)? {
            Value::Null => Ok(HashSet::from([Value::Null])),
            array => Ok(array.items().iter().cloned().collect()),
        })?;
        Ok(match left.eval(run)? {
            Value::Null if !set.is_empty() => Value::Null,
            value if set.contains(&value) => true.into(),
            _ => (!set.contains(&Value::Null)).then_some(false).into(),
        })
    })
}

fn comparison(symbol: &str, operands: &Type) -> Result<Comparison> {
    let holds: fn(&Value, &Value) -> bool = match symbol {
        "=" => Value::eq,
        "<>" => Value::ne,
        "<" => Value::lt,
        "<=" => Value::le,
        ">" => Value::gt,
        ">=" => Value::ge,
        _ => {
            let operator = patterns::Operator::parse(symbol).filter(|_| types::is_string(operands));
            let operator = operator
                .ok_or_else(|| unsupported(format_args!("the operator {symbol} for {operands}")))?;
            return Ok(Box::new(move |run, text, pattern| {
                operator.apply(run, text, pattern)
            }));
        }
    };
    Ok(Box::new(move |_, left, right| {
        Ok((!left.is_null() && !right.is_null())
            .then(|| holds(left, right))
            .into())
    }))
}
