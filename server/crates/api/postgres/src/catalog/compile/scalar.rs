//! Compiled expressions, and their conversion to other types.

use std::cell::OnceCell;
use std::rc::Rc;

use super::{Closure, Compiler, cached};
use crate::catalog::execute::{Execution, Slot};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, types};
use crate::protocol::Type;

/// A compiled expression.
#[derive(Clone)]
pub(crate) struct Scalar {
    /// UNKNOWN for a string literal, NULL or parameter that takes its type from the context.
    pub(super) pg_type: Type,
    /// The index of the parameter, if the expression is one.
    pub(super) parameter: Option<usize>,
    /// The name of a result column that has no alias.
    pub(super) name: Option<Rc<str>>,
    closure: Closure<Value>,
}

impl Scalar {
    pub(crate) fn eval(&self, run: &mut Execution<'_>) -> Result<Value> {
        let value = (self.closure)(run)?;
        run.tick(value.bytes())?;
        Ok(value)
    }

    pub(super) fn new(
        pg_type: Type,
        closure: impl Fn(&mut Execution<'_>) -> Result<Value> + 'static,
    ) -> Self {
        Self {
            pg_type,
            parameter: None,
            name: None,
            closure: Rc::new(closure),
        }
    }

    pub(super) fn constant(pg_type: Type, value: Value) -> Self {
        Self::new(pg_type, move |_| Ok(value.clone()))
    }

    pub(super) fn named(self, name: &str) -> Self {
        Self {
            name: Some(name.into()),
            ..self
        }
    }

    /// Caches the first result.
    pub(super) fn once(self) -> Self {
        let (closure, cell) = (self.closure, OnceCell::new());
        Self {
            closure: Rc::new(move |run| cached(&cell, || closure(run)).cloned()),
            ..self
        }
    }

    pub(super) fn map(self, pg_type: Type, apply: impl Fn(Value) -> Value + 'static) -> Self {
        Self::new(pg_type, move |run| self.eval(run).map(&apply))
    }

    /// Applies a strict binary operator, which returns NULL if an operand is NULL.
    pub(super) fn combine(
        self,
        right: Self,
        pg_type: Type,
        apply: impl Fn(&mut Execution<'_>, &Value, &Value) -> Result<Value> + 'static,
    ) -> Self {
        Self::new(pg_type, move |run| {
            match (self.eval(run)?, right.eval(run)?) {
                (Value::Null, _) | (_, Value::Null) => Ok(Value::Null),
                (left, right) => apply(run, &left, &right),
            }
        })
    }

    pub(super) fn negate_if(self, is_negated: bool) -> Self {
        if !is_negated {
            return self;
        }
        self.map(Type::BOOL, |value| {
            (!value.is_null()).then(|| !value.is_true()).into()
        })
    }
}

impl Compiler {
    pub(super) fn read(&mut self, slot: Slot, position: usize, pg_type: Type) -> Scalar {
        self.reads.push((slot, position));
        Scalar::new(pg_type, move |run| {
            Ok(run.slots[slot].get(position).cloned().into())
        })
    }

    /// Compiles an explicit cast. A parameter without a type gets the target type.
    pub(super) fn cast(&mut self, operand: Scalar, to: &Type) -> Scalar {
        let (is_literal, to) = (operand.pg_type == Type::UNKNOWN, to.clone());
        if let Some(index) = operand.parameter.filter(|_| is_literal) {
            self.parameters[index] = to.clone();
        }
        let scalar = Scalar::new(to.clone(), move |run| {
            let value = operand.eval(run)?;
            cast::cast(run, value, &operand.pg_type, &to)
        });
        if is_literal { scalar.once() } else { scalar }
    }

    /// Compiles an implicit cast.
    pub(super) fn coerce(&mut self, operand: Scalar, to: &Type) -> Result<Scalar> {
        if operand.pg_type == Type::UNKNOWN
            || (types::is_string(&operand.pg_type) && *to == Type::REGCLASS)
        {
            return Ok(self.cast(operand, to));
        }
        // Types that have a common type share their representation.
        types::common(&operand.pg_type, to)?;
        Ok(Scalar {
            pg_type: to.clone(),
            ..operand
        })
    }

    /// Coerces expressions to the common type of themselves and `start`.
    pub(super) fn unify(
        &mut self,
        start: &Type,
        operands: Vec<Scalar>,
    ) -> Result<(Vec<Scalar>, Type)> {
        let common = operands.iter().try_fold(start.clone(), |common, one| {
            types::common(&common, &one.pg_type)
        })?;
        let common = types::or_text(&common);
        let operands = operands.into_iter().map(|one| self.coerce(one, &common));
        Ok((operands.collect::<Result<_>>()?, common))
    }

    pub(super) fn unify_pair(&mut self, left: Scalar, right: Scalar) -> Result<(Scalar, Scalar)> {
        let common = types::or_text(&types::common(&left.pg_type, &right.pg_type)?);
        Ok((self.coerce(left, &common)?, self.coerce(right, &common)?))
    }
}
