//! Removes the casts and comparisons that hide a column, the user or a subquery from the policy compiler.

use kalam_model::{DataType, DeclaredType};
use kalam_sql::ast::{self, BinaryOperator, Expr, UnaryOperator};
use kalam_sql::expr_tree::simple_call;
use kalam_sql::functions::syntax::string_literal;
use kalam_sql::{fold, walk};

use super::inline_function::{bare, is_current_user};
use super::{Expander, nested};
use crate::fragment::Claim;

impl Expander<'_> {
    /// Returns an equivalent of an expression whose operands are already rewritten.
    pub(super) fn simplified(&self, expr: &Expr) -> Option<Expr> {
        use ast::DataType::{CharacterVarying, Text, Varchar};
        let (condition, is_negated) = match expr {
            // pg_dump writes such a cast for each VARCHAR operand.
            Expr::Cast {
                expr: value,
                data_type: Text | Varchar(None) | CharacterVarying(None),
                ..
            } => {
                return self.is_text(value).then(|| Expr::clone(value));
            }
            // The user's name is compared with a UUID without a cast.
            Expr::Cast {
                expr: value,
                data_type: ast::DataType::Uuid,
                ..
            } => return is_current_user(value).then(|| Expr::clone(value)),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::LongArrow,
                right,
            } => return claim(left, right),
            Expr::BinaryOp {
                left,
                op: op @ (BinaryOperator::Eq | BinaryOperator::NotEq),
                right,
            } => {
                let (condition, truth) = (boolean(right).map(|truth| (left, truth)))
                    .or_else(|| Some((right, boolean(left)?)))?;
                (condition, truth != (*op == BinaryOperator::Eq))
            }
            // EXISTS is never NULL.
            Expr::IsTrue(test) | Expr::IsNotFalse(test) if is_exists(test) => (test, false),
            Expr::IsFalse(test) | Expr::IsNotTrue(test) if is_exists(test) => (test, true),
            _ => return None,
        };
        let is_check = |part: &Expr| match part {
            Expr::Subquery(_) => !is_negated || kalam_policy::is_row_count(part),
            _ => matches!(part, Expr::Exists { .. } | Expr::InSubquery { .. }),
        };
        let condition =
            walk::any_expression(&**condition, is_check).then(|| nested(Expr::clone(condition)))?;
        Some(match is_negated {
            true => nested(Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr: Box::new(condition),
            }),
            false => condition,
        })
    }

    fn is_text(&self, value: &Expr) -> bool {
        is_current_user(value)
            || self.column_of(value).is_some_and(|(_, column)| {
                column.data_type == DataType::Text
                    && column.enum_type().is_none()
                    && !column.declared.as_ref().is_some_and(DeclaredType::has_char)
            })
    }
}

/// Returns the equivalent of Supabase's `auth.role()`, or of `current_setting('request.jwt.claim.name')`.
pub(super) fn claim_call(call: &ast::Function) -> Option<Expr> {
    match is_auth(call, "role") {
        true => named_claim("role"),
        false => named_claim(setting_name(call)?.strip_prefix(Claim::SETTING_PREFIX)?),
    }
}

/// Returns the equivalent of Supabase's `auth.jwt() ->> 'claim'`, or of the same with the setting that has all claims.
fn claim(token: &Expr, name: &Expr) -> Option<Expr> {
    let Expr::Function(call) = without_cast(token) else {
        return None;
    };
    named_claim(string_literal(without_cast(name))?)
        .filter(|_| is_auth(call, "jwt") || setting_name(call) == Some(Claim::ALL_SETTING))
}

/// Returns a claim that an account has. The role is constant, because policies apply only to signed-in users.
fn named_claim(name: &str) -> Option<Expr> {
    let equivalent = match Claim::named(name)? {
        Claim::Subject => "CURRENT_USER()",
        Claim::Email => "auth.email()",
        Claim::Role => "'authenticated'",
    };
    kalam_sql::parse_expr(equivalent).ok()
}

fn setting_name(call: &ast::Function) -> Option<&str> {
    let (function, arguments) = simple_call(call)?;
    string_literal(without_cast(arguments.first()?)).filter(|_| function == "current_setting")
}

fn without_cast(expr: &Expr) -> &Expr {
    match bare(expr) {
        Expr::Cast { expr, .. } => bare(expr),
        other => other,
    }
}

fn is_auth(call: &ast::Function, function: &str) -> bool {
    let name = call
        .name
        .0
        .iter()
        .filter_map(|part| part.as_ident().map(fold));
    name.eq(["auth", function]) && *call == kalam_sql::call(call.name.clone(), Vec::new())
}

fn boolean(expr: &Expr) -> Option<bool> {
    match bare(expr) {
        Expr::Value(literal) if let ast::Value::Boolean(truth) = literal.value => Some(truth),
        _ => None,
    }
}

fn is_exists(expr: &Expr) -> bool {
    matches!(bare(expr), Expr::Exists { .. })
}
