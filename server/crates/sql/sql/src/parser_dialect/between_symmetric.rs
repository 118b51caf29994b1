//! Parses `x BETWEEN SYMMETRIC a AND b`, which sqlparser lacks, as `x BETWEEN a AND b OR x BETWEEN b AND a`.

use std::ops::ControlFlow;

use sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::is_keyword;
use crate::walk;

/// Parses the rest of the comparison, if `[NOT] BETWEEN SYMMETRIC` follows `operand`.
pub(super) fn parse(parser: &mut Parser<'_>, operand: &Expr) -> Option<Result<Expr, ParserError>> {
    let token = |position| &parser.peek_nth_token_ref(position).token;
    let is_negated = is_keyword(token(0), Keyword::NOT);
    let start = usize::from(is_negated);
    // In `BETWEEN symmetric AND b`, the word is a column.
    let is_symmetric = is_keyword(token(start), Keyword::BETWEEN)
        && is_keyword(token(start + 1), Keyword::SYMMETRIC)
        && !is_keyword(token(start + 2), Keyword::AND)
        && *token(start + 2) != Token::Period;
    if !is_symmetric {
        return None;
    }
    for _ in 0..start + 2 {
        parser.advance_token();
    }
    let either = parser
        .parse_between(operand.clone(), false)
        .and_then(in_either_order);
    Some(if is_negated {
        either.map(negate)
    } else {
        either
    })
}

fn in_either_order(between: Expr) -> Result<Expr, ParserError> {
    // The operands are repeated, so nested comparisons would grow exponentially.
    let mut comparisons = 0;
    let _ = walk::expressions(&between, |expr| {
        comparisons += usize::from(matches!(expr, Expr::Between { .. }));
        ControlFlow::<()>::Continue(())
    });
    if comparisons > 1 {
        return Err(ParserError::ParserError(
            "the operands of BETWEEN SYMMETRIC cannot contain BETWEEN".to_owned(),
        ));
    }
    let mut reversed = between.clone();
    if let Expr::Between { low, high, .. } = &mut reversed {
        std::mem::swap(low, high);
    }
    Ok(Expr::Nested(Box::new(Expr::BinaryOp {
        left: Box::new(between),
        op: BinaryOperator::Or,
        right: Box::new(reversed),
    })))
}

fn negate(condition: Expr) -> Expr {
    Expr::Nested(Box::new(Expr::UnaryOp {
        op: UnaryOperator::Not,
        expr: Box::new(condition),
    }))
}
