//! The text format of one-dimensional arrays, such as `{1,NULL,"a b"}`.

use kalam_sql::{Error, PARAMETERS_MAX, ast, parse_array_literal};

pub(crate) fn format(elements: &[Option<String>]) -> String {
    let quote = |element: &Option<String>| match element {
        Some(text) => quote_element(text),
        None => "NULL".to_owned(),
    };
    format!(
        "{{{}}}",
        Vec::from_iter(elements.iter().map(quote)).join(",")
    )
}

pub(crate) fn quote_element(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub(crate) fn parse(text: &str) -> Result<Vec<Option<String>>, Error> {
    let elements = parse_array_literal(text, PARAMETERS_MAX)?;
    Ok(elements.into_iter().map(ast::Value::into_string).collect())
}
