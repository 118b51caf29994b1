//! `assert_true()`, which fails its statement unless a condition holds.

use super::Kind::{Boolean, Text};
use super::signature::BOOLEAN;
use super::{Datum, Function};
use crate::error::Error;

pub(super) const FUNCTIONS: &[Function] =
    &[
        Function::new("assert_true", &[Boolean, Text], BOOLEAN, |call| {
            if !call.arguments[0].is_null() && call.boolean(0)? {
                return Ok(Datum::Boolean(true));
            }
            let message = match call.arguments.get(1) {
                None | Some(Datum::Null) => "assertion failed",
                Some(_) => call.text(1)?,
            };
            Err(Error::Assertion {
                message: message.to_owned(),
            })
        })
        .optional(1)
        .accepting_nulls()
        .only_in_statements(),
    ];
