//! Replaces a call in a policy's condition by the function's body, with the arguments in place of their names.

use kalam_model::routine::{Language, ResultRow, ReturnType, Security, ValueType};
use kalam_model::{ColumnDef, DataType, Namespace, RoutineDef, TableDef, TableId};
use kalam_query_runtime::Error;
use kalam_sql::ast::{self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments};
use kalam_sql::{canonical, fold, parse_expr};

use super::{Expander, Mode, Rewriter, nested, object_name};
use crate::compile::InlineBody;

impl<'a> Rewriter<'a, '_> {
    /// Returns the expanded body for a call, or `None` for a built-in function.
    pub(super) fn inline(&mut self, call: &mut ast::Function) -> Result<Option<Expr>, Error> {
        // A stored condition qualifies its routines, so a later routine cannot replace a built-in function such as `digest`.
        let is_stored = self.mode != Mode::Qualify && self.call.is_none();
        if is_stored
            && call.name.0.len() == 1
            && kalam_sql::parse::call::routine_name(&call.name).is_none()
        {
            return Ok(None);
        }
        let catalog = self.expander.catalog;
        let Some(def) = self
            .routine_id(&call.name)
            .and_then(|id| catalog.routine(&id))
        else {
            return Ok(None);
        };
        call.name = object_name(&def.id);
        let mode = match (self.mode, def.security) {
            (Mode::Qualify, _) => return Ok(None),
            (_, Security::Definer) => Mode::BypassPolicies,
            (mode, Security::Invoker) => mode,
        };
        if def.has_outputs() {
            return Err(not_inlinable(def, "it has OUT arguments"));
        }
        let expander = &mut *self.expander;
        expander.used.functions.insert(def.id.clone());
        let body = InlineBody::of(def).ok_or_else(|| not_inlinable(def, "its body is neither one SELECT, nor assignments and IF statements that end with RETURN"))?;
        let mut arguments = Vec::new();
        for (value, declared) in given_arguments(def, call)?.into_iter().zip(&def.arguments) {
            let value = match (value, &declared.default) {
                (Some(value), _) => value.clone(),
                (None, Some(default)) => parse_expr(default)?,
                (None, None) => return Err(wrong_arguments(def)),
            };
            arguments.push(expander.converted(value, &declared.value_type)?);
        }
        // The body needs the same checks and rewrites as a condition.
        let expand = |expander: &mut Expander<'a>, text: &Expr, arguments: &[Expr]| {
            expander.rewrite(
                parse_expr(&canonical(text))?,
                mode,
                Vec::new(),
                Some((def, arguments)),
            )
        };
        for (value, value_type) in &body.values {
            let value = expand(expander, value, &arguments)?;
            arguments.push(match value_type {
                Some(ValueType::Enum(name)) => expander.converted(
                    value,
                    &ValueType::Enum(kalam_sql::enum_names::qualify(name, def.body_namespace())),
                )?,
                Some(other) => expander.converted(value, other)?,
                None => nested(value),
            });
        }
        let body = expand(expander, &body.result, &arguments)?;
        arguments.truncate(def.arguments.len());
        arguments.retain(|value| def.is_strict && expander.may_be_null(value));
        match &def.returns {
            ReturnType::One(ResultRow::Scalar(result)) => {
                null_if_any_is(&arguments, expander.converted(body, result)?, result).map(Some)
            }
            ReturnType::Set(ResultRow::Scalar(_)) if arguments.is_empty() => Ok(Some(body)),
            ReturnType::Set(ResultRow::Scalar(_)) => {
                Err(not_inlinable(def, "it is STRICT and returns a set"))
            }
            _ => Err(not_inlinable(
                def,
                "it returns neither a value nor a set of values",
            )),
        }
    }

    fn routine_id(&self, name: &ast::ObjectName) -> Option<TableId> {
        let parts = Vec::from_iter(name.0.iter().filter_map(|part| part.as_ident().map(fold)));
        let (name, qualifier) = parts.split_last().filter(|_| parts.len() <= 2)?;
        TableId::new(
            Namespace::new(&self.namespace(qualifier.first())).ok()?,
            name,
        )
        .ok()
    }

    /// Returns the position of the argument that `name` or `function.name` refers to.
    pub(super) fn argument_position(&self, qualifier: &[String], name: &str) -> Option<usize> {
        let (def, _) = self
            .call
            .filter(|(def, _)| qualifier.is_empty() || qualifier == [&*def.id.name])?;
        def.arguments
            .iter()
            .position(|one| one.name.as_deref() == Some(name))
    }

    pub(super) fn argument(&mut self, position: Option<usize>) -> Result<Option<Expr>, Error> {
        let value = self.call.and_then(|(_, values)| values.get(position?));
        if let Some(value) = value {
            self.expander.count_bytes(value)?;
        }
        Ok(value.cloned())
    }

    /// Checks a name that is both a column and an argument. As in PostgreSQL, the column takes precedence only in SQL.
    pub(super) fn check_shadowing(&self, name: &str) -> Result<(), Error> {
        match self.call {
            Some((def, _)) if def.language == Language::PlPgSql => Err(not_inlinable(
                def,
                &format!("`{name}` is ambiguous: it is a column and an argument"),
            )),
            _ => Ok(()),
        }
    }
}

impl Expander<'_> {
    /// Converts a value to a declared type. A needless cast would hide a column, the user or a subquery from the compiler.
    fn converted(&self, value: Expr, target: &ValueType) -> Result<Expr, Error> {
        use DataType::{BigInt, Boolean, Decimal, Int, SmallInt, Text};
        let column = self
            .column_of(kalam_policy::selected_value(bare(&value)).unwrap_or(&value))
            .map(|(_, column)| column);
        let (source, of) = (
            column.map(|column| column.data_type),
            column.and_then(ColumnDef::enum_type),
        );
        let fits = match (source, target) {
            _ if let Some(of) = of => *target == ValueType::Enum(of.id.clone()),
            (Some(Decimal { .. }), ValueType::Numeric)
            | (Some(SmallInt | Int | BigInt), ValueType::Fixed(SmallInt | Int | BigInt)) => true,
            (Some(source), _) => ValueType::Fixed(source) == *target,
            (None, ValueType::Fixed(Int | BigInt)) if kalam_policy::is_row_count(bare(&value)) => {
                true
            }
            (None, ValueType::Fixed(Boolean)) => !matches!(bare(&value), Expr::Value(_)),
            (None, _) => {
                matches!(target, ValueType::Fixed(Text | DataType::Uuid)) && is_current_user(&value)
            }
        };
        // Parsing also applies the limits on nesting to the growing expression.
        let text = canonical(bare(&value));
        Ok(nested(parse_expr(&if fits {
            text
        } else {
            format!("CAST({text} AS {target})")
        })?))
    }

    fn may_be_null(&self, value: &Expr) -> bool {
        !is_current_user(value)
            && self
                .column_of(value)
                .is_none_or(|(table, column)| !table.is_key(column.id))
    }

    pub(super) fn column_of(&self, value: &Expr) -> Option<(&TableDef, &ColumnDef)> {
        let Expr::CompoundIdentifier(parts) = bare(value) else {
            return None;
        };
        let table = self.aliases.get(&parts.first()?.value)?;
        Some((
            table,
            &table.columns[table.column_index(&fold(parts.last()?))?],
        ))
    }
}

/// Returns the value that a call gives to each declared argument.
fn given_arguments<'a>(
    def: &RoutineDef,
    call: &'a ast::Function,
) -> Result<Vec<Option<&'a Expr>>, Error> {
    let written: &[FunctionArg] = match &call.args {
        FunctionArguments::List(list) => &list.args,
        _ => &[],
    };
    // This rejects DISTINCT, FILTER, OVER and the like.
    if call.to_string()
        != format!(
            "{}({})",
            call.name,
            Vec::from_iter(written.iter().map(ToString::to_string)).join(", ")
        )
    {
        return Err(wrong_arguments(def));
    }
    let mut values = vec![None; def.arguments.len()];
    for (index, argument) in written.iter().enumerate() {
        let (position, value) = match argument {
            FunctionArg::Unnamed(value) => (Some(index), value),
            FunctionArg::Named { name, arg, .. }
            | FunctionArg::ExprNamed {
                name: Expr::Identifier(name),
                arg,
                ..
            } => (
                def.arguments
                    .iter()
                    .position(|one| one.name == Some(fold(name))),
                arg,
            ),
            FunctionArg::ExprNamed { arg, .. } => (None, arg),
        };
        match (
            position.and_then(|position| values.get_mut(position)),
            value,
        ) {
            (Some(unset @ None), FunctionArgExpr::Expr(value)) => *unset = Some(value),
            _ => return Err(wrong_arguments(def)),
        }
    }
    Ok(values)
}

/// Returns the result of a STRICT function. A boolean uses only AND and OR, because a subquery cannot be inside CASE.
fn null_if_any_is(arguments: &[Expr], body: Expr, result: &ValueType) -> Result<Expr, Error> {
    if arguments.is_empty() {
        return Ok(body);
    }
    let has_null =
        Vec::from_iter(arguments.iter().map(|value| canonical(value) + " IS NULL")).join(" OR ");
    let body = canonical(&body);
    Ok(parse_expr(
        &if *result == ValueType::Fixed(DataType::Boolean) {
            format!("(({body} OR {has_null}) AND CASE WHEN NOT ({has_null}) THEN true END)")
        } else {
            format!("CASE WHEN NOT ({has_null}) THEN {body} END")
        },
    )?)
}

pub(super) fn bare(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

pub(super) fn is_current_user(value: &Expr) -> bool {
    matches!(bare(value), Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("current_user"))
}

fn wrong_arguments(def: &RoutineDef) -> Error {
    kalam_sql::Error::invalid(format!(
        "the call of `{}` does not match its arguments",
        def.id
    ))
    .into()
}

fn not_inlinable(def: &RoutineDef, reason: &str) -> Error {
    kalam_sql::Error::invalid_with_hint(
        format!("`{}` cannot be part of a policy, because {reason}", def.id),
        "a policy can call a function such as SELECT EXISTS (SELECT 1 FROM members m WHERE m.org = $1 AND m.user_id = CURRENT_USER())",
    ).into()
}
