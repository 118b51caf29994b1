//! Reads LIMIT and OFFSET values that need no planner: an integer literal or a parameter.

use serde_json::Value as Json;
use sqlparser::ast::{self, LimitClause};

use crate::error::Error;
use crate::expr::literal;

/// The row count of a LIMIT or OFFSET clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Rows(u64),
    /// A 0-based parameter index.
    Parameter(usize),
}

impl Limit {
    /// Returns the limit of a clause that consists only of `LIMIT` and an integer or parameter.
    #[must_use]
    pub fn of(clause: &LimitClause) -> Option<Self> {
        let LimitClause::LimitOffset {
            limit: Some(limit),
            offset: None,
            limit_by,
        } = clause
        else {
            return None;
        };
        if !limit_by.is_empty() {
            return None;
        }
        Self::read(limit).ok()?
    }

    /// Reads an integer literal or a parameter. Returns `None` for any other expression.
    pub fn read(limit: &ast::Expr) -> Result<Option<Self>, Error> {
        let limit = match limit {
            ast::Expr::Value(limit) => limit,
            ast::Expr::Nested(inner) => return Self::read(inner),
            _ => return Ok(None),
        };
        Ok(match &limit.value {
            ast::Value::Placeholder(text) => Some(Self::Parameter(literal::placeholder(text)?)),
            ast::Value::Number(digits, _) => digits.parse().ok().map(Self::Rows),
            _ => None,
        })
    }

    /// Returns the row count, or `None` if the parameter is neither a non-negative integer nor a string of digits, which
    /// is how clients send a BIGINT.
    #[must_use]
    pub fn rows(self, params: &[Json]) -> Option<u64> {
        match self {
            Self::Rows(rows) => Some(rows),
            Self::Parameter(index) => {
                let param = params.get(index)?;
                param.as_u64().or_else(|| param.as_str()?.parse().ok())
            }
        }
    }
}
