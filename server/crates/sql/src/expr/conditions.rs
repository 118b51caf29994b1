//! Compiles comparisons, pattern matches and the boolean operators.

use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::compile::{Compiler, constant, fold, needs_planner};
use super::literal;
use super::operand_types::{Purpose, to_comparable, unify_compared};
use super::{CaseSensitivity, Comparison, Node, Ty, TypedNode};
use crate::error::Error;
use crate::functions::named;
use crate::functions::operators::{INTERVAL_LENGTH, MATCHES};
use crate::functions::syntax::array_comparison_as_list;

impl Compiler<'_> {
    /// Compiles the conditions that are written with keywords.
    pub(super) fn keyword_condition(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        match ast {
            E::InList {
                expr,
                list,
                negated,
            } => self
                .in_list(expr, list, ast)
                .map(|found| negate_if(*negated, found)),
            E::Between {
                expr,
                negated,
                low,
                high,
            } => self
                .between([expr, low, high], ast)
                .map(|found| negate_if(*negated, found)),
            E::Like {
                negated,
                any: false,
                expr,
                pattern,
                escape_char,
            } => self
                .like(
                    expr,
                    pattern,
                    escape_char.as_ref(),
                    CaseSensitivity::Sensitive,
                    ast,
                )
                .map(|found| negate_if(*negated, found)),
            E::ILike {
                negated,
                any: false,
                expr,
                pattern,
                escape_char,
            } => self
                .like(
                    expr,
                    pattern,
                    escape_char.as_ref(),
                    CaseSensitivity::Insensitive,
                    ast,
                )
                .map(|found| negate_if(*negated, found)),
            E::SimilarTo {
                negated,
                expr,
                pattern,
                escape_char,
            } => self
                .similar_to(expr, pattern, escape_char.as_ref(), ast)
                .map(|found| negate_if(*negated, found)),
            _ => match array_comparison_as_list(ast) {
                Some(list) if self.use_revised_rules() => self.keyword_condition(&list),
                _ => self.is_test(ast),
            },
        }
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
            E::IsDistinctFrom(left, right) => self.distinct(left, right, ast),
            E::IsNotDistinctFrom(left, right) => self.distinct(left, right, ast).map(negate),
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
                    if !operand.ty.may_be_boolean() {
                        return Err(needs_planner(ast));
                    }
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
        let operands = self.comparable(left, right, ast)?;
        Ok(boolean(Node::Compare {
            operator,
            operands: Box::new(operands),
        }))
    }

    fn distinct(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        Ok(boolean(Node::IsDistinct(Box::new(
            self.comparable(left, right, ast)?,
        ))))
    }

    fn comparable(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<[TypedNode; 2], Error> {
        let declared_before = self.uses.declared_decimals;
        let first = self.operand(left)?;
        let first_holds_json = self.holds_json(&first, left);
        let mut operands = [first, self.operand(right)?];
        let holds_json = [first_holds_json, self.holds_json(&operands[1], right)];
        self.compare_json_by_value(&mut operands, &holds_json, &[left, right])?;
        if operands.iter().any(TypedNode::is_interval) {
            let [left, right] = operands;
            return Ok([
                self.shared(&INTERVAL_LENGTH, vec![left], ast)?,
                self.shared(&INTERVAL_LENGTH, vec![right], ast)?,
            ]);
        }
        self.align_constants(
            &mut operands,
            &[left, right],
            Purpose::Comparison,
            declared_before,
        )?;
        let [left, right] = operands;
        let (left_type, right_type) = (left.ty.known(), right.ty.known());
        Ok([
            to_comparable(left, right_type, ast)?,
            to_comparable(right, left_type, ast)?,
        ])
    }

    fn is_null(&mut self, inner: &ast::Expr) -> Result<TypedNode, Error> {
        Ok(boolean(Node::IsNull(Box::new(self.expr(inner)?))))
    }

    fn is(
        &mut self,
        inner: &ast::Expr,
        truth: Option<bool>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let input = self.expr(inner)?;
        if !input.ty.may_be_boolean() {
            return Err(needs_planner(ast));
        }
        Ok(boolean(Node::Is {
            input: Box::new(input),
            truth,
        }))
    }

    fn in_list(
        &mut self,
        input: &ast::Expr,
        list: &[ast::Expr],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let written: Vec<_> = std::iter::once(input).chain(list).collect();
        let mut list = self.operands(&written, Purpose::Comparison)?;
        let input = list.remove(0);
        let (mut list, input) = unify_compared(list, input, ast)?;
        list.shrink_to_fit();
        Ok(boolean(Node::InList {
            input: Box::new(input),
            list,
        }))
    }

    fn between(&mut self, operands: [&ast::Expr; 3], ast: &ast::Expr) -> Result<TypedNode, Error> {
        let [input, low, high] = self.operand_array(operands, Purpose::Comparison)?;
        let (bounds, input) = unify_compared(vec![low, high], input, ast)?;
        let [low, high] = <[TypedNode; 2]>::try_from(bounds).map_err(|_| needs_planner(ast))?;
        Ok(boolean(Node::Between(Box::new([input, low, high]))))
    }

    fn like(
        &mut self,
        input: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::ValueWithSpan>,
        sensitivity: CaseSensitivity,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        const ESCAPE_DEFAULT: char = '\\';
        let escape = match escape.map(|escape| &escape.value) {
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
        if !operands.iter().all(|operand| operand.ty.may_be_text()) {
            return Err(needs_planner(ast));
        }
        Ok(boolean(Node::Like {
            operands: Box::new(operands),
            escape,
            sensitivity,
        }))
    }

    fn similar_to(
        &mut self,
        input: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::ValueWithSpan>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let escape = match escape {
            Some(escape) => literal::other(&escape.value)?,
            None => Value::Text("\\".to_owned()),
        };
        let (input, pattern) = (self.expr(input)?, self.expr(pattern)?);
        let regex = self.shared(
            named("similar_to_escape"),
            vec![pattern, constant(escape)],
            ast,
        )?;
        self.shared(&MATCHES, vec![input, regex], ast)
    }
}

fn boolean(node: Node) -> TypedNode {
    TypedNode {
        node,
        ty: Ty::Known(DataType::Boolean),
    }
}

pub(super) fn negate(input: TypedNode) -> TypedNode {
    fold(boolean(Node::Not(Box::new(input))))
}

fn negate_if(negated: bool, input: TypedNode) -> TypedNode {
    if negated { negate(input) } else { input }
}
