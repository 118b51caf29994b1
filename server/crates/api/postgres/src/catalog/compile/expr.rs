//! Compiles expressions. Operators, comparisons and calls have their own modules.

use kalam_link_core::statements::parameter_number;
use kalam_sql::{PARAMETERS_MAX, fold};
use sqlparser::ast::{
    self, AccessExpr, CaseWhen, CastKind, DataType, Expr, Query, Subscript, TrimWhereField,
};

use super::{Compiler, Plan, Scalar};
use crate::catalog::value::Value;
use crate::catalog::{Result, cast, identifiers, reject_if, syntax_error, types, unsupported};
use crate::protocol::error::sqlstate;
use crate::protocol::{Error, Type};

impl Compiler {
    pub(super) fn expr(&mut self, expr: &Expr) -> Result<Scalar> {
        let start = self.reads.len();
        let scalar = self.nested(1, |this| this.uncached_expr(expr))?;
        Ok(if self.reads.len() == start {
            scalar.once()
        } else {
            scalar
        })
    }

    pub(super) fn expr_as(&mut self, expr: &Expr, pg_type: &Type) -> Result<Scalar> {
        let scalar = self.expr(expr)?;
        self.coerce(scalar, pg_type)
    }

    pub(super) fn exprs<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Vec<Scalar>> {
        let mut scalars = Vec::new();
        for expr in exprs {
            scalars.push(self.expr(expr)?);
        }
        Ok(scalars)
    }

    /// Compiles a list into an array, whose element type is also compatible with `context`.
    pub(super) fn array(&mut self, items: &[Expr], context: &Type) -> Result<Scalar> {
        let items = self.exprs(items)?;
        let (items, element) = self.unify(context, items)?;
        let array = Scalar::new(types::array_of(&element)?, move |run| {
            let items = run.eval_all(&items)?;
            run.admit(Value::array(items))
        });
        Ok(array.named("array"))
    }

    pub(super) fn array_subquery(&mut self, query: &Query) -> Result<Scalar> {
        let plan = self.single_column(query)?;
        Ok(Scalar::new(
            types::array_of(&plan.columns[0].pg_type)?,
            move |run| {
                let rows = plan.rows(run)?;
                run.admit(Value::array(rows.iter().map(|row| row[0].clone())))
            },
        ))
    }

    pub(super) fn literal(&mut self, value: &ast::Value) -> Result<Scalar> {
        use ast::Value::{
            Boolean, DollarQuotedString, EscapedStringLiteral, Null, Number, Placeholder,
            SingleQuotedString,
        };
        Ok(match value {
            Null => Scalar::constant(Type::UNKNOWN, Value::Null),
            Boolean(truth) => Scalar::constant(Type::BOOL, (*truth).into()),
            SingleQuotedString(text)
            | EscapedStringLiteral(text)
            | DollarQuotedString(ast::DollarQuotedString { value: text, .. }) => {
                Scalar::constant(Type::UNKNOWN, text.as_str().into())
            }
            Number(digits, false) => {
                let number = digits
                    .parse::<i64>()
                    .map_err(|_| unsupported(format_args!("the number {digits}")))?;
                Scalar::constant(
                    i32::try_from(number).map_or(Type::INT8, |_| Type::INT4),
                    number.into(),
                )
            }
            Placeholder(name) => self.parameter(name)?,
            _ => return Err(unsupported(format_args!("the literal {value}"))),
        })
    }

    fn uncached_expr(&mut self, expr: &Expr) -> Result<Scalar> {
        match expr {
            Expr::Nested(inner) => self.expr(inner),
            Expr::Value(value) => self.literal(&value.value),
            Expr::Identifier(name) => match (fold(name).as_str(), name.quote_style) {
                (name @ ("current_schema" | "current_role"), None) => self.call_with(name, []),
                _ => self.column(&[fold(name)]),
            },
            Expr::CompoundIdentifier(parts) => self.column(&Vec::from_iter(parts.iter().map(fold))),
            Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Expr::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                format: None,
            } => self.explicit_cast(expr, data_type),
            Expr::Collate { expr, collation } => {
                match identifiers::builtin_name(collation).as_str() {
                    "default" | "C" | "POSIX" => self.expr(expr),
                    _ => Err(unsupported(format_args!("the collation {collation}"))),
                }
            }
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            Expr::Array(array) => self.array(&array.elem, &Type::UNKNOWN),
            Expr::Subquery(query) => self.scalar_subquery(query),
            Expr::Function(function) => self.function(function),
            Expr::UnaryOp { op, expr } => self.unary(*op, expr),
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::Position { .. } | Expr::Substring { .. } | Expr::Trim { .. } => {
                self.keyword_call(expr)
            }
            _ => self.predicate(expr),
        }
    }

    /// Compiles a function whose arguments are separated by keywords.
    fn keyword_call(&mut self, expr: &Expr) -> Result<Scalar> {
        let (name, arguments) = match expr {
            Expr::Position { expr, r#in } => ("position", [Some(r#in), Some(expr), None]),
            Expr::Substring {
                expr,
                substring_from: Some(from),
                substring_for,
                shorthand,
                ..
            } => {
                let name = if *shorthand { "substr" } else { "substring" };
                (name, [Some(expr), Some(from), substring_for.as_ref()])
            }
            Expr::Trim {
                expr,
                trim_where,
                trim_what,
                trim_characters: None,
            } => {
                let name = match trim_where {
                    Some(TrimWhereField::Leading) => "ltrim",
                    Some(TrimWhereField::Trailing) => "rtrim",
                    Some(TrimWhereField::Both) | None => "btrim",
                };
                (name, [Some(expr), trim_what.as_ref(), None])
            }
            _ => return Err(unsupported("this form of SUBSTRING or TRIM")),
        };
        self.call_with(name, arguments.into_iter().flatten().map(Box::as_ref))
    }

    fn parameter(&mut self, name: &str) -> Result<Scalar> {
        let Some(number @ 1..=PARAMETERS_MAX) = parameter_number(name) else {
            return Err(syntax_error(format!("invalid parameter {name}")));
        };
        self.parameters
            .resize(number.max(self.parameters.len()), Type::UNKNOWN);
        let index = number - 1;
        let mut scalar = Scalar::new(self.parameters[index].clone(), move |run| {
            Ok(run.parameters[index].clone())
        });
        scalar.parameter = Some(index);
        Ok(scalar)
    }

    /// Compiles `table.array[subscript]` or `(record).field`.
    fn access(&mut self, root: &Expr, mut chain: &[AccessExpr]) -> Result<Scalar> {
        let base = if let Expr::Identifier(first) = root {
            let mut name = vec![fold(first)];
            while let [AccessExpr::Dot(Expr::Identifier(part)), rest @ ..] = chain {
                name.push(fold(part));
                chain = rest;
            }
            self.column(&name)?
        } else {
            self.expr(root)?
        };
        match (chain, types::element(&base.pg_type).cloned()) {
            ([AccessExpr::Subscript(Subscript::Index { index })], Some(element)) => {
                let (name, index) = (base.name.clone(), self.expr_as(index, &Type::INT4)?);
                let mut item =
                    base.combine(
                        index,
                        element,
                        |_, array, index| Ok(array.item(index.int())),
                    );
                item.name = name;
                Ok(item)
            }
            // Only `_pg_expandarray` returns records to an expression.
            ([AccessExpr::Dot(Expr::Identifier(field))], _) if base.pg_type == Type::RECORD => {
                match fold(field).as_str() {
                    "x" => Ok(base.map(Type::INT2, |record| record.item(1)).named("x")),
                    "n" => Ok(base.map(Type::INT4, |record| record.item(2)).named("n")),
                    _ => Err(super::scope::undefined_column(&[fold(field)])),
                }
            }
            _ => Err(unsupported("this subscript or field selection")),
        }
    }

    fn explicit_cast(&mut self, expr: &Expr, data_type: &DataType) -> Result<Scalar> {
        // Without quotes, CHAR is `character(1)` and not the internal type `"char"`.
        if matches!(data_type, DataType::Char(None) | DataType::Character(None)) {
            let operand = self.expr(expr)?;
            let name = operand.name.clone().filter(|_| passes_on_name(expr));
            let first = |value: Value| {
                (!value.is_null())
                    .then(|| format!("{:.1}", value.text()))
                    .into()
            };
            return Ok(self
                .cast(operand, &Type::BPCHAR)
                .map(Type::BPCHAR, first)
                .named(name.as_deref().unwrap_or("bpchar")));
        }
        let text = data_type.to_string();
        reject_if(text.contains('('), "a cast with a length or precision")?;
        let to =
            types::by_name(&text).ok_or_else(|| cast::missing_object(&text, &Type::REGTYPE))?;
        let operand = self.expr(expr)?;
        let name = operand.name.clone().filter(|_| passes_on_name(expr));
        Ok(self
            .cast(operand, &types::or_text(&to))
            .named(name.as_deref().unwrap_or(to.name().trim_start_matches('_'))))
    }

    fn case(
        &mut self,
        operand: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Result<Scalar> {
        let operand = match operand {
            Some(operand) => self.expr(operand)?,
            None => Scalar::constant(Type::BOOL, true.into()),
        };
        let tests = self.exprs(branches.iter().map(|branch| &branch.condition))?;
        let (tests, _) = self.unify(&types::or_text(&operand.pg_type), tests)?;
        let results = self.exprs(
            branches
                .iter()
                .map(|branch| &branch.result)
                .chain(otherwise),
        )?;
        let named = results
            .last()
            .filter(|_| otherwise.is_some_and(passes_on_name));
        let name = named.and_then(|otherwise| otherwise.name.clone());
        let (results, pg_type) = self.unify(&Type::UNKNOWN, results)?;
        let scalar = Scalar::new(pg_type, move |run| {
            let operand = operand.eval(run)?;
            for (test, result) in tests.iter().zip(&results) {
                if test.eval(run)? == operand && !operand.is_null() {
                    return result.eval(run);
                }
            }
            results
                .get(tests.len())
                .map_or(Ok(Value::Null), |otherwise| otherwise.eval(run))
        });
        Ok(scalar.named(name.as_deref().unwrap_or("case")))
    }

    fn scalar_subquery(&mut self, query: &Query) -> Result<Scalar> {
        let plan = self.single_column(query)?;
        let column = plan.columns[0].clone();
        let scalar = Scalar::new(column.pg_type, move |run| {
            match plan.rows(run)?.as_slice() {
                [] => Ok(Value::Null),
                [row] => Ok(row[0].clone()),
                _ => Err(Error::new(
                    sqlstate::CARDINALITY_VIOLATION,
                    "more than one row returned by a subquery used as an expression",
                )),
            }
        });
        Ok(scalar.named(&column.name))
    }

    fn single_column(&mut self, query: &Query) -> Result<Plan> {
        let plan = self.query(query)?;
        if plan.columns.len() != 1 {
            return Err(syntax_error("subquery must return only one column"));
        }
        Ok(plan)
    }
}

/// Returns whether a cast or CASE around the expression takes its column name. The name of a type is not passed on.
fn passes_on_name(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } => passes_on_name(expr),
        Expr::Case { else_result, .. } => else_result.as_deref().is_some_and(passes_on_name),
        Expr::Value(_) | Expr::UnaryOp { .. } | Expr::BinaryOp { .. } => false,
        _ => true,
    }
}
