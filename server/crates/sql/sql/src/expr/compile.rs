//! Compiles an AST into an [`Expr`]. This file has the traversal, literals and constant folding. The sibling
//! modules add columns, casts, operators, conditions and calls.

use kalam_functions::cast::{completed_time, is_castable, is_nonstandard_time};
use kalam_functions::decimal_arithmetic;
use kalam_functions::scan_budget::ScanBudget;
use kalam_link_core::{DataType, Value};
use sqlparser::ast::{self, UnaryOperator};

use super::enums::with_text_operand;
use super::json_operands::is_choice;
use super::literal::{self, Sign};
use super::origin::{Origin, result_origin};
use super::sql_type::SqlType;
use super::{ColumnScope, Expr, Node, OnFailure, ResolvedOperand, Ty, TypedNode, Usage};
use crate::error::Error;
use crate::eval::Context;
use crate::functions::time_zones::Zone;
use crate::row_comparison;
use crate::scalar_functions::Function;

/// The maximum expression depth. Deeper expressions go to the planner, which grows its stack as needed.
const DEPTH_MAX: usize = 96;

/// Compiles a whole expression.
pub(super) fn compile_root(
    ast: &ast::Expr,
    scope: &ColumnScope<'_>,
    exact_casts: &[ast::Expr],
) -> Result<Expr, Error> {
    let mut compiler = Compiler {
        scope,
        exact_casts,
        rounded_places: None,
        uses: Usage::default(),
        depth: 0,
        origin: Origin::Plain,
        last_choice: Origin::Plain,
    };
    let (root, exact) = match numeric_literal(ast) {
        Some((digits, sign)) => {
            let exact = literal::exact(digits, sign);
            let value = match (literal::number(digits, sign)?, exact) {
                (Some(value), _) => value,
                (None, Some(integer)) => Value::Decimal(integer),
                (None, None) => return Err(needs_planner(ast)),
            };
            let number = compiler.number(value);
            compiler.origin = result_origin(Origin::Plain, &number, ast);
            (number, exact)
        }
        None => (compiler.root(ast)?, None),
    };
    Ok(Expr {
        sql_type: compiler.type_of(&root, ast),
        root,
        uses: compiler.uses,
        exact,
        zone: Zone::of_session().unwrap_or_default(),
    })
}

/// Returns the digits and sign, if the whole expression is a numeric literal.
pub(crate) fn numeric_literal(ast: &ast::Expr) -> Option<(&str, Sign)> {
    match ast {
        ast::Expr::Nested(inner) => numeric_literal(inner),
        ast::Expr::UnaryOp { op, expr } => match op {
            UnaryOperator::Minus => Some((unsigned_number(expr)?, Sign::Minus)),
            UnaryOperator::Plus => numeric_literal(expr),
            _ => None,
        },
        _ => Some((unsigned_number(ast)?, Sign::Plus)),
    }
}

/// Returns the digits of a numeric literal that has no sign or parentheses.
pub(super) fn unsigned_number(ast: &ast::Expr) -> Option<&str> {
    match ast {
        ast::Expr::Value(value) if let ast::Value::Number(digits, _) = &value.value => Some(digits),
        _ => None,
    }
}

pub(crate) fn needs_planner(ast: &ast::Expr) -> Error {
    Error::NeedsPlanner(shorten(ast))
}

/// Leaves `ast` to the planner unless the row evaluator supports it.
pub(super) fn require(is_supported: bool, ast: &ast::Expr) -> Result<(), Error> {
    is_supported.then_some(()).ok_or_else(|| needs_planner(ast))
}

/// Formats an expression for an error message, truncating it if it is long.
pub(crate) fn shorten(ast: &ast::Expr) -> String {
    crate::token_reader::shorten(&ast.to_string())
}

pub fn constant(value: Value) -> TypedNode {
    TypedNode {
        ty: Ty::of(&value),
        node: Node::Constant(value),
    }
}

/// The state of compiling one expression.
pub(super) struct Compiler<'a> {
    pub(super) scope: &'a ColumnScope<'a>,
    /// The casts to NUMERIC that fail instead of rounding.
    pub(super) exact_casts: &'a [ast::Expr],
    /// Set if the next cast is the first argument of `round` or `trunc`: the literal number of places, or else 0.
    pub(super) rounded_places: Option<i64>,
    pub(super) uses: Usage,
    depth: usize,
    /// The greatest origin among the operands that were compiled so far for the current node.
    pub(super) origin: Origin,
    /// The kind of strings that the CASE or COALESCE that was compiled last returns.
    pub(super) last_choice: Origin,
}

impl<'a> Compiler<'a> {
    /// Returns the operand that the surrounding query has resolved for `ast`.
    pub(super) fn resolved(&self, ast: &ast::Expr) -> Option<&'a ResolvedOperand> {
        match *self.scope {
            ColumnScope::Resolved(operands) => operands.iter().find(|operand| operand.ast == *ast),
            _ => None,
        }
    }

    /// Returns the type of the whole expression.
    fn type_of(&self, root: &TypedNode, ast: &ast::Expr) -> SqlType {
        match root.ty {
            Ty::Known(DataType::Text) | Ty::Unknown if let Some(of) = self.enum_of(ast) => {
                SqlType::Enum(of)
            }
            Ty::Known(DataType::Text) if self.holds_json(root, ast) => SqlType::JsonText,
            Ty::Known(DataType::Text) if self.is_tsvector(ast) => SqlType::Tsvector,
            Ty::Known(DataType::Text) if is_choice(ast) => match self.last_choice {
                Origin::Char => SqlType::Char,
                origin => SqlType::Stored(DataType::Text, origin),
            },
            Ty::Known(decimal @ DataType::Decimal { .. }) => match self.uses.declared_decimals {
                0 => SqlType::Stored(decimal, Origin::Plain),
                _ => SqlType::Stored(decimal, self.origin.max(Origin::Declared)),
            },
            Ty::Known(data_type) => SqlType::Stored(data_type, self.origin),
            Ty::Array(element) => self.array_type(element, ast),
            Ty::Interval => SqlType::Interval,
            Ty::Null | Ty::Unknown => SqlType::Unknown,
        }
    }

    fn root(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        if let ast::Expr::Array(list) = ast {
            return self.list(&list.elem, ast);
        }
        match self.any_operand(ast)? {
            // The planner returns a choice between UUIDs as TEXT.
            root if root.is_uuid_choice() => cast_to(root, DataType::Text, OnFailure::Error, ast),
            root => Ok(root),
        }
    }

    /// Compiles an expression that is not an interval.
    pub(super) fn expr(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match self.operand(ast) {
            Ok(operand) if operand.is_interval() => Err(needs_planner(ast)),
            other => other,
        }
    }

    /// Compiles an expression that may be an interval, which the caller must pass to a shared function.
    pub(super) fn operand(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match self.any_operand(ast) {
            Ok(operand) if operand.ty.element().is_some() => Err(needs_planner(ast)),
            other => other,
        }
    }

    /// Compiles an expression that may also be an array.
    pub(super) fn any_operand(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::NeedsPlanner(
                "an expression nested this deeply".to_owned(),
            ));
        }
        self.depth += 1;
        let declared_before = self.uses.declared_decimals;
        let earlier_origin = std::mem::replace(&mut self.origin, Origin::Plain);
        let resolved = self.resolved(ast);
        let compiled = match resolved {
            Some(operand) => operand.read(),
            None => self.expr_inside(ast),
        };
        self.depth -= 1;
        let mut compiled = compiled?;
        let mut origin = match resolved {
            Some(operand) => operand.sql_type.origin(),
            None if matches!(ast, ast::Expr::Nested(_)) => self.origin,
            None if self.is_unconstrained(&compiled, ast) => Origin::Unconstrained,
            None => result_origin(self.origin, &compiled, ast),
        };
        // In another zone than UTC, an instant such as NOW() must differ from a local time by its type.
        if origin == Origin::Instant
            && compiled.ty == Ty::Known(DataType::Timestamp)
            && Zone::of_session().is_some()
        {
            compiled = cast_to(compiled, DataType::DateTime, OnFailure::Error, ast)?;
            origin = Origin::Plain;
        }
        self.origin = origin.max(earlier_origin);
        let is_literal = resolved.is_some_and(|operand| operand.sql_type.is_literal_decimal());
        let declares = (matches!(compiled.node, Node::Column(_) | Node::Outer(_)) && !is_literal)
            || matches!(ast, ast::Expr::Cast { .. } | ast::Expr::TypedString(_));
        match compiled.ty {
            Ty::Known(DataType::Decimal { .. }) => {
                self.uses.declared_decimals += usize::from(declares)
            }
            Ty::Known(_) | Ty::Array(_) | Ty::Interval | Ty::Null => {
                self.uses.declared_decimals = declared_before
            }
            Ty::Unknown => {}
        }
        Ok(fold(compiled))
    }

    pub(super) fn number(&mut self, value: Value) -> TypedNode {
        if matches!(value, Value::Decimal(number) if !decimal_arithmetic::fits_double(number)) {
            self.uses.declared_decimals += 1;
        }
        constant(value)
    }

    fn expr_inside(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        if row_comparison::is_comparison(ast) {
            return self.expr(&row_comparison::expanded(ast)?);
        }
        if let E::AnyOp { left, .. } | E::AllOp { left, .. } = ast
            && self.is_citext(left)
        {
            return match with_text_operand(ast) {
                Some(comparison) => self.keyword_condition(&comparison),
                None => self.keyword_condition(ast),
            };
        }
        if let Some(compiled) = self.array_expr(ast) {
            return compiled;
        }
        match ast {
            E::Nested(inner) => self.any_operand(inner),
            E::Value(value) => self.value(&value.value, ast),
            E::TypedString(typed) => self.cast(
                &ast::CastKind::Cast,
                &E::Value(typed.value.clone()),
                &typed.data_type,
                ast,
            ),
            E::Identifier(name) => self.column(&[name]),
            E::CompoundIdentifier(parts) => self.column(&parts.iter().collect::<Vec<_>>()),
            E::UnaryOp { op, expr } => self.unary(*op, expr, ast),
            E::BinaryOp { left, op, right } => self.binary(left, op, right, ast),
            E::Cast {
                kind,
                expr,
                data_type,
                format: None,
            } => self.cast(kind, expr, data_type, ast),
            E::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref(), ast),
            E::Function(function) => self.function(function, ast),
            E::Interval(written) => self.interval_literal(written, ast),
            E::Substring { .. }
            | E::Trim { .. }
            | E::Overlay { .. }
            | E::Position { .. }
            | E::Extract { .. }
            | E::Ceil { .. }
            | E::Floor { .. }
            | E::AtTimeZone { .. } => self.special_call(ast),
            _ => self.keyword_condition(ast),
        }
    }

    fn value(&mut self, value: &ast::Value, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match value {
            ast::Value::Number(digits, _) => literal::number(digits, Sign::Plus)?
                .map(|number| self.number(number))
                .ok_or_else(|| needs_planner(ast)),
            ast::Value::Placeholder(text) => {
                let index = literal::placeholder(text)?;
                Ok(TypedNode {
                    node: Node::Parameter {
                        index,
                        data_type: None,
                    },
                    ty: Ty::Unknown,
                })
            }
            other => literal::other(other).map(constant),
        }
    }
}

impl ResolvedOperand {
    fn read(&self) -> Result<TypedNode, Error> {
        match self.sql_type {
            SqlType::JsonText => self
                .sql_type
                .to_json_argument(self.value.clone(), &self.ast),
            _ => Ok(self.value.clone()),
        }
    }
}

pub(super) const fn has_text_form(data_type: DataType) -> bool {
    !matches!(data_type, DataType::Bytes | DataType::Embedding(_))
}

pub fn cast_to(
    mut input: TypedNode,
    target: DataType,
    on_failure: OnFailure,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    if let Ty::Known(own) = input.ty
        && !is_castable(own, target)
    {
        return Err(needs_planner(ast));
    }
    if let Node::Constant(value) = &mut input.node
        && let Some(completed) = completed_time(value, target)
    {
        *value = completed;
    }
    // DataFusion accepts more time formats and nanosecond precision, so leave non-standard constants to it.
    if let Node::Constant(Value::Text(text)) = &input.node
        && is_nonstandard_time(text, target)
    {
        return Err(needs_planner(ast));
    }
    let node = Node::Cast {
        input: Box::new(input),
        target,
        on_failure,
        rounds_time: false,
    };
    Ok(fold(TypedNode {
        node,
        ty: Ty::Known(target),
    }))
}

impl TypedNode {
    pub(super) const fn with_rounded_time(mut self, rounds: bool) -> Self {
        if let Node::Cast { rounds_time, .. } = &mut self.node {
            *rounds_time = rounds;
        }
        self
    }
}

/// Folds a node whose children are all constants. A node that fails is left unchanged, so that it fails only for rows
/// that evaluate it.
pub(super) fn fold(typed: TypedNode) -> TypedNode {
    if let Node::Is { input, truth: None } = &typed.node
        && is_never_null(input)
    {
        return constant(Value::Boolean(false));
    }
    if !is_foldable(&typed) {
        return typed;
    }
    let budget = ScanBudget::new(ScanBudget::TINY);
    match typed
        .eval(&super::RowValues::NONE, Context::without_statement(&budget))
        .map(std::borrow::Cow::into_owned)
    {
        Ok(value) => TypedNode {
            node: Node::Constant(value),
            ty: typed.ty,
        },
        Err(_) => typed,
    }
}

/// Returns whether `condition` is never NULL, which lets IS UNKNOWN fold to false.
fn is_never_null(condition: &TypedNode) -> bool {
    match &condition.node {
        Node::IsNull(_) | Node::Is { .. } => true,
        Node::Not(input) => is_never_null(input),
        _ => false,
    }
}

/// Returns whether a node can be folded, because its value is determined by children that are all constants.
pub(super) fn is_foldable(typed: &TypedNode) -> bool {
    // CASE must evaluate its branches lazily, other built-in calls are either cheap or volatile, and shared calls
    // are folded within a smaller budget when they are built.
    let is_on_arrays = matches!(
        typed.node,
        Node::Call {
            function: Function::Array(..),
            ..
        }
    );
    if !is_on_arrays
        && matches!(
            typed.node,
            Node::Case { .. } | Node::Call { .. } | Node::Shared(_)
        )
    {
        return false;
    }
    !typed.any_child(|part| !matches!(part.node, Node::Constant(_))) && typed.any_child(|_| true)
}
