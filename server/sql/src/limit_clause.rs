//! How many rows `LIMIT` names, where no planner is needed to tell.

use serde_json::Value as Json;
use sqlparser::ast::{self, LimitClause};

use crate::error::Error;
use crate::expr::literal;

/// How many rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Rows(u64),
    /// Position of the parameter, from 0.
    Parameter(usize),
}

impl Limit {
    /// What stands in a clause that has nothing but `LIMIT` with a number or a parameter; `None` for any other.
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

    /// `None` if it is neither a whole number nor a parameter.
    pub(crate) fn read(limit: &ast::Expr) -> Result<Option<Self>, Error> {
        let ast::Expr::Value(limit) = limit else {
            return Ok(None);
        };
        Ok(match &limit.value {
            ast::Value::Placeholder(text) => Some(Self::Parameter(literal::placeholder(text)?)),
            ast::Value::Number(digits, _) => digits.parse().ok().map(Self::Rows),
            _ => None,
        })
    }

    /// How many rows are wanted; `None` if the parameter is no such number.
    #[must_use]
    pub fn rows(self, params: &[Json]) -> Option<u64> {
        match self {
            Self::Rows(rows) => Some(rows),
            Self::Parameter(index) => params.get(index)?.as_u64(),
        }
    }
}
