//! The nodes of compiled expressions, and the functions that build, bind and evaluate them. `kalam-direct-read` assembles
//! queries from these parts. Other crates use [`Expr`](crate::Expr).

pub use kalam_functions::cast::OnFailure;
pub use kalam_functions::decimal_arithmetic::Arithmetic;
pub use kalam_functions::result_types::{
    Ty, exceeds_float, is_type_of_untyped, rounds_decimals_to_float, untyped_numbers,
};

pub use crate::column_restrictions::{RestrictionExtractor, equal_to_one_of};

pub use crate::eval::{Context, FAILED};
pub use crate::expr::bind_parameters::Binder;
pub use crate::expr::columns::{SEQ, SEQ_COLUMN};
pub use crate::expr::compile::{cast_to, constant};
pub use crate::expr::conditions::{boolean, negate};
pub use crate::expr::origin::Origin;
pub use crate::expr::shared_call::json_row;
pub use crate::expr::sql_type::SqlType;
pub use crate::expr::{
    Comparison, Node, ResolvedOperand, TypedNode, compile_operand, compile_stored,
};
pub use crate::primary_key_filter::{KeyPart, conjuncts, equal_key};
pub use crate::query_allowlist::folded_parts;
pub use crate::scalar_functions::{Function, simple_call};
pub use crate::token_reader::shorten;
pub use kalam_functions::compare::compare;
