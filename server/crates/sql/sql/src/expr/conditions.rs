//! Compiles comparisons, pattern matches and the boolean operators.

use kalam_functions::result_types::{is_numeric, rounds_decimals_to_float};
use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::compile::{Compiler, cast_to, constant, fold, needs_planner, require};
use super::operand_types::{Purpose, comparable_pair, unify_compared};
use super::session_zone::unify_instants;
use super::{CaseSensitivity, Comparison, Node, OnFailure, Ty, TypedNode, literal};
use crate::error::Error;
use crate::functions::named;
use crate::functions::operators::MATCHES_IGNORING_CASE;
use crate::functions::operators::{INTERVAL_LENGTH, MATCHES};
use crate::functions::syntax::array_comparison_as_list;

impl Compiler<'_> {
    /// Compiles the conditions that are written with keywords.
    pub(super) fn keyword_condition(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        let (negated, condition) = match ast {
            E::InList { .. } => return self.list_test(ast, false),
            E::Between {
                expr,
                negated,
                low,
                high,
            } => {
                let mut operands = self.operands(&[expr, low, high], Purpose::Comparison)?;
                self.order_enums(&mut operands, &[expr, low, high])?;
                let input = operands.remove(0);
                (negated, boolean(between(input, operands, ast)?))
            }
            E::Like {
                negated,
                any: false,
                expr,
                pattern,
                escape_char: escape,
            }
            | E::ILike {
                negated,
                any: false,
                expr,
                pattern,
                escape_char: escape,
            } => (negated, self.like(expr, pattern, escape.as_deref(), ast)?),
            E::SimilarTo {
                negated,
                expr,
                pattern,
                escape_char,
            } => {
                let escape = escape_char.as_deref();
                (negated, self.similar_to(expr, pattern, escape, ast)?)
            }
            _ => {
                return match array_comparison_as_list(ast) {
                    Some(list) => self.list_test(&list, true),
                    None => self.is_test(ast),
                };
            }
        };
        Ok(if *negated {
            negate(condition)
        } else {
            condition
        })
    }

    /// Compiles an IN list, which can stand for a comparison with an array.
    fn list_test(&mut self, ast: &ast::Expr, was_array: bool) -> Result<TypedNode, Error> {
        let ast::Expr::InList {
            expr,
            list,
            negated,
        } = ast
        else {
            return Err(needs_planner(ast));
        };
        let written: Vec<_> = std::iter::once(&**expr).chain(list).collect();
        let mut list = self.operands(&written, Purpose::Comparison)?;
        let input = list.remove(0);
        list.shrink_to_fit();
        if input.ty == Ty::Known(DataType::Float) {
            round_constants(&mut list, was_array, ast)?;
        }
        let condition = boolean(in_list(input, list, ast)?);
        Ok(if *negated {
            negate(condition)
        } else {
            condition
        })
    }

    /// Compiles the `IS …` tests, which never return NULL.
    fn is_test(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        match ast {
            E::IsNull(inner) => self.is_null(inner),
            E::IsNotNull(inner) => self.is_null(inner).map(negate),
            E::IsTrue(inner) => self.is(inner, Some(true), ast),
            E::IsNotTrue(inner) => self.is(inner, Some(true), ast).map(negate),
            E::IsFalse(inner) => self.is(inner, Some(false), ast),
            E::IsNotFalse(inner) => self.is(inner, Some(false), ast).map(negate),
            E::IsUnknown(inner) => self.is(inner, None, ast),
            E::IsNotUnknown(inner) => self.is(inner, None, ast).map(negate),
            E::IsDistinctFrom(left, right) => self.distinct([left, right], ast),
            E::IsNotDistinctFrom(left, right) => self.distinct([left, right], ast).map(negate),
            _ => Err(needs_planner(ast)),
        }
    }

    /// Compiles a chain of AND or OR into a single node, however the parser nested it.
    pub(super) fn junction(
        &mut self,
        op: &BinaryOperator,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let mut pending = vec![ast];
        let mut operands = Vec::new();
        while let Some(next) = pending.pop() {
            match next {
                ast::Expr::BinaryOp {
                    left,
                    op: inner,
                    right,
                } if inner == op => {
                    pending.extend([&**right, &**left]);
                }
                operand => {
                    let operand = self.expr(operand)?;
                    require(operand.ty.may_be_boolean(), ast)?;
                    operands.push(operand);
                }
            }
        }
        Ok(boolean(if *op == BinaryOperator::And {
            Node::And(operands)
        } else {
            Node::Or(operands)
        }))
    }

    pub(super) fn compare(
        &mut self,
        operator: Comparison,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let mut operands = self.comparable(left, right, ast)?;
        if !matches!(operator, Comparison::Equal | Comparison::NotEqual) {
            self.order_enums(&mut *operands, &[left, right])?;
        }
        Ok(boolean(Node::Compare { operator, operands }))
    }

    fn distinct(&mut self, [a, b]: [&ast::Expr; 2], ast: &ast::Expr) -> Result<TypedNode, Error> {
        Ok(boolean(Node::IsDistinct(self.comparable(a, b, ast)?)))
    }

    fn comparable(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<Box<[TypedNode; 2]>, Error> {
        let declared_before = self.uses.declared_decimals;
        let first = self.operand(left)?;
        let first_origin = self.string_origin(&first, left);
        let mut operands = [first, self.operand(right)?];
        let origins = [first_origin, self.string_origin(&operands[1], right)];
        unify_instants(&mut operands, ast)?;
        self.type_compared(&mut operands, &origins, ast)?;
        self.compare_json_by_value(&mut operands, &origins, &[left, right])?;
        if operands.iter().any(TypedNode::is_interval) {
            let [left, right] = operands;
            return Ok(Box::new([
                self.shared(&INTERVAL_LENGTH, vec![left], ast)?,
                self.shared(&INTERVAL_LENGTH, vec![right], ast)?,
            ]));
        }
        self.align_constants(
            &mut operands,
            &[left, right],
            Purpose::Comparison,
            declared_before,
        )?;
        comparable_pair(operands, ast)
    }

    fn is_null(&mut self, inner: &ast::Expr) -> Result<TypedNode, Error> {
        let input = self.operand(inner)?;
        Ok(boolean(Node::IsNull(Box::new(input))))
    }

    fn is(
        &mut self,
        inner: &ast::Expr,
        truth: Option<bool>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let input = self.expr(inner)?;
        require(input.ty.may_be_boolean(), ast)?;
        Ok(boolean(Node::Is {
            input: Box::new(input),
            truth,
        }))
    }

    fn like(
        &mut self,
        input: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        const ESCAPE_DEFAULT: char = '\\';
        let escape = match escape_value(escape, ast)? {
            None => ESCAPE_DEFAULT,
            Some(ast::Value::SingleQuotedString(text)) => {
                let mut characters = text.chars();
                match (characters.next(), characters.next()) {
                    (Some(character), None) => character,
                    _ => return Err(Error::invalid("ESCAPE must be a single character")),
                }
            }
            Some(_) => return Err(needs_planner(ast)),
        };
        let operands = [self.expr(input)?, self.expr(pattern)?];
        require(operands.iter().all(|operand| operand.ty.may_be_text()), ast)?;
        Ok(boolean(Node::Like {
            operands: Box::new(operands),
            escape,
            sensitivity: match ast {
                ast::Expr::ILike { .. } => CaseSensitivity::Insensitive,
                _ if self.is_citext(input) => CaseSensitivity::Insensitive,
                _ => CaseSensitivity::Sensitive,
            },
        }))
    }

    fn similar_to(
        &mut self,
        input: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::Expr>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let escape = match escape_value(escape, ast)? {
            Some(escape) => literal::other(escape)?,
            None => Value::Text("\\".to_owned()),
        };
        let matches = if self.is_citext(input) {
            &MATCHES_IGNORING_CASE
        } else {
            &MATCHES
        };
        let (input, pattern) = (self.expr(input)?, self.expr(pattern)?);
        let regex = self.shared(
            named("similar_to_escape"),
            vec![pattern, constant(escape)],
            ast,
        )?;
        self.shared(matches, vec![input, regex], ast)
    }
}

/// Returns the literal of an ESCAPE clause.
fn escape_value<'a>(
    escape: Option<&'a ast::Expr>,
    ast: &ast::Expr,
) -> Result<Option<&'a ast::Value>, Error> {
    match escape {
        None => Ok(None),
        Some(ast::Expr::Value(literal)) => Ok(Some(&literal.value)),
        Some(_) => Err(needs_planner(ast)),
    }
}

/// Rounds the constants in the IN list of a FLOAT to that type. As in PostgreSQL, a single constant is compared as by `=`.
/// The elements of an array are rounded only if one of them is a FLOAT.
fn round_constants(list: &mut [TypedNode], was_array: bool, ast: &ast::Expr) -> Result<(), Error> {
    let constants = Vec::from_iter(list.iter_mut().filter(|own| !own.reads_row()));
    let types = constants.iter().filter_map(|own| own.ty.known());
    if constants.len() > 1
        && rounds_decimals_to_float(types.chain((!was_array).then_some(DataType::Float)))
    {
        for number in constants {
            if number.ty.known().is_some_and(is_numeric) {
                *number = cast_to(number.clone(), DataType::Float, OnFailure::Error, ast)?;
            }
        }
    }
    Ok(())
}

pub(super) fn in_list(
    input: TypedNode,
    list: Vec<TypedNode>,
    ast: &ast::Expr,
) -> Result<Node, Error> {
    let (list, input) = unify_compared(list, input, ast)?;
    let input = Box::new(input);
    Ok(Node::InList { input, list })
}

pub(super) fn between(
    input: TypedNode,
    bounds: Vec<TypedNode>,
    ast: &ast::Expr,
) -> Result<Node, Error> {
    let (bounds, input) = unify_compared(bounds, input, ast)?;
    let [low, high] = <[TypedNode; 2]>::try_from(bounds).map_err(|_| needs_planner(ast))?;
    Ok(Node::Between(Box::new([input, low, high])))
}

pub fn boolean(node: Node) -> TypedNode {
    TypedNode {
        node,
        ty: Ty::Known(DataType::Boolean),
    }
}

pub fn negate(input: TypedNode) -> TypedNode {
    fold(boolean(Node::Not(Box::new(input))))
}
