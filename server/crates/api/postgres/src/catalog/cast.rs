//! Converts values between types, and from and to PostgreSQL's text format.

use kalam_link_core::quote;
use kalam_model::object_name::IDENTIFIER_BYTES_MAX;

use crate::catalog::execute::Execution;
use crate::catalog::value::Value;
use crate::catalog::{Result, identifiers, reject_if, types, unsupported};
use crate::protocol::error::sqlstate;
use crate::protocol::values::{array, parse_bool};
use crate::protocol::{Error, Type};

pub(crate) fn cast(run: &mut Execution<'_>, value: Value, from: &Type, to: &Type) -> Result<Value> {
    let result = match (&value, types::element(from).zip(types::element(to))) {
        _ if value.is_null() || from == to => return Ok(value),
        (_, Some((from, to))) => {
            let items = value
                .items()
                .iter()
                .map(|item| cast(run, item.clone(), from, to));
            Value::array_from(value.subscripts().start, items.collect::<Result<_>>()?)
        }
        (Value::Int(number), _) if types::is_number(to) => return in_range(Some(*number), to),
        (Value::Int(number), _) if *to == Type::BOOL => (*number != 0).into(),
        (Value::Bool(truth), _) if *to == Type::INT4 => i64::from(*truth).into(),
        (Value::Bool(truth), _) if types::is_string(to) => input(run, &truth.to_string(), to)?,
        _ if types::is_string(from) || types::is_string(to) => {
            input(run, &output(run, &value, from), to)?
        }
        _ => return Err(unsupported(format_args!("a cast from {from} to {to}"))),
    };
    run.admit(result)
}

/// Checks that a number fits its type. `None` stands for an overflow.
pub(crate) fn in_range(number: Option<i64>, pg_type: &Type) -> Result<Value> {
    let fits = |number: &i64| match *pg_type {
        Type::INT2 => i16::try_from(*number).is_ok(),
        Type::INT4 => i32::try_from(*number).is_ok(),
        Type::OID | Type::REGCLASS | Type::REGTYPE | Type::REGNAMESPACE | Type::REGPROC => {
            u32::try_from(*number).is_ok()
        }
        _ => true,
    };
    number.filter(fits).map(Value::Int).ok_or_else(|| {
        let message = format!("{} out of range", types::name(pg_type));
        Error::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

/// Returns the text format of a value, which is empty for NULL.
pub(crate) fn output(run: &Execution<'_>, value: &Value, pg_type: &Type) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(truth) => if *truth { "t" } else { "f" }.to_owned(),
        Value::Text(text) => text.to_string(),
        Value::Int(number) => {
            object_name(run, *number, pg_type).unwrap_or_else(|| number.to_string())
        }
        Value::Array(_) => array_output(run, value, pg_type),
    }
}

/// Returns the oid of the visible object that a `regclass`, `regproc`, `regtype` or `regnamespace` names.
pub(crate) fn find_object(run: &Execution<'_>, name: &str, pg_type: &Type) -> Option<i64> {
    match *pg_type {
        Type::REGPROC => run.catalog().find_function(&identifiers::split(name)?),
        Type::REGCLASS => run.catalog().find(&identifiers::split(name)?),
        Type::REGNAMESPACE => run
            .catalog()
            .namespace_oid(&identifiers::split(name)?.join(".")),
        Type::REGPROCEDURE => run.catalog().find_signature(name),
        _ => types::by_name(name)
            .or_else(|| run.catalog().find_enum(name))
            .map(|found| found.oid().into()),
    }
}

pub(crate) fn missing_object(name: &str, pg_type: &Type) -> Error {
    let (code, kind) = match *pg_type {
        Type::REGPROCEDURE | Type::REGPROC => (sqlstate::UNDEFINED_FUNCTION, "function"),
        Type::REGCLASS => (sqlstate::UNDEFINED_TABLE, "relation"),
        Type::REGNAMESPACE => (sqlstate::INVALID_SCHEMA_NAME, "schema"),
        _ => (sqlstate::UNDEFINED_OBJECT, "type"),
    };
    Error::new(code, format!("{kind} \"{name}\" does not exist"))
}

fn object_name(run: &Execution<'_>, oid: i64, pg_type: &Type) -> Option<String> {
    match *pg_type {
        Type::REGCLASS | Type::REGTYPE | Type::REGNAMESPACE | Type::REGPROC if oid == 0 => {
            Some("-".to_owned())
        }
        Type::REGPROC => run.catalog().function_name(oid),
        Type::REGCLASS => run.catalog().shortest_name(oid),
        Type::REGTYPE => run.catalog().format_type(oid, -1),
        Type::REGPROCEDURE => run.catalog().signature(oid),
        Type::REGNAMESPACE => run
            .catalog()
            .namespaces
            .get(&oid)
            .map(|one| quote::postgres_identifier(one.name)),
        _ => None,
    }
}

fn input(run: &mut Execution<'_>, text: &str, to: &Type) -> Result<Value> {
    let invalid = || {
        let message = format!(
            "invalid input syntax for type {}: \"{text}\"",
            types::name(to)
        );
        Error::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
    };
    if let Some(element) = types::element(to) {
        let items = if types::is_vector(to) {
            Value::array_from(0, text.split_whitespace().map(Value::from).collect())
        } else {
            reject_if(text.starts_with("{{"), "a multidimensional array")?;
            let items = kalam_sql::parse_array_literal(text, usize::MAX).map_err(|_| invalid())?;
            Value::array(items.into_iter().map(sqlparser::ast::Value::into_string))
        };
        return cast(run, items, &Type::TEXT_ARRAY, &types::array_of(element)?);
    }
    if types::is_number(to)
        && let Ok(number) = text.trim().parse()
    {
        return in_range(Some(number), to);
    }
    match *to {
        Type::REGCLASS
        | Type::REGPROCEDURE
        | Type::REGTYPE
        | Type::REGNAMESPACE
        | Type::REGPROC => find_object(run, text, to)
            .map(Value::Int)
            .ok_or_else(|| missing_object(text, to)),
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => Err(invalid()),
        Type::BOOL => parse_bool(text).map(Value::Bool).ok_or_else(invalid),
        Type::NAME => Ok(text[..text.floor_char_boundary(IDENTIFIER_BYTES_MAX)].into()),
        Type::CHAR => Ok(String::from_iter(text.chars().next()).into()),
        _ if types::is_string(to) => Ok(text.into()),
        _ => Err(unsupported(format_args!("this value of type {to}"))),
    }
}

fn array_output(run: &Execution<'_>, array: &Value, pg_type: &Type) -> String {
    let element = types::element(pg_type).unwrap_or(&Type::INT4);
    let items = Vec::from_iter(array.items().iter().map(|item| {
        if item.is_null() {
            "NULL".to_owned()
        } else {
            array::quote_element(&output(run, item, element))
        }
    }));
    match *pg_type {
        Type::INT2_VECTOR | Type::OID_VECTOR => items.join(" "),
        Type::RECORD => format!("({})", items.join(",")),
        _ if array.subscripts().contains(&0) => {
            format!("[0:{}]={{{}}}", items.len() - 1, items.join(","))
        }
        _ => format!("{{{}}}", items.join(",")),
    }
}
