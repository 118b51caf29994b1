//! The text format of arrays, such as `{1,NULL,"a b"}`. Only a result can have several dimensions.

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

/// Quotes an element if PostgreSQL does.
pub(crate) fn quote_element(text: &str) -> String {
    let is_special = |byte| {
        matches!(
            byte,
            b'\t'..=b'\r' | b' ' | b'{' | b'}' | b',' | b'"' | b'\\'
        )
    };
    if !text.is_empty() && !text.eq_ignore_ascii_case("null") && !text.bytes().any(is_special) {
        return text.to_owned();
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

pub(crate) fn parse(text: &str) -> Result<Vec<Option<String>>, Error> {
    let elements = parse_array_literal(text, PARAMETERS_MAX)?;
    Ok(elements.into_iter().map(ast::Value::into_string).collect())
}

/// Returns the length of each dimension and the elements of an array that the server has formatted.
pub(super) fn flatten(text: &str) -> Option<(Vec<i32>, Vec<Option<String>>)> {
    let (mut lengths, mut elements) = (Vec::new(), Vec::new());
    let (mut rest, mut depth) = (text, 0_usize);
    while let Some(first) = rest.bytes().next() {
        let mut end = 1;
        match first {
            b'{' => {
                lengths.truncate(depth);
                lengths.push(1);
                depth += 1;
            }
            _ if depth == 0 => return None,
            b'}' => depth -= 1,
            b',' => lengths[depth - 1] += 1,
            b'"' => {
                let (mut element, mut start) = (String::new(), 1);
                loop {
                    end += memchr::memchr2(b'"', b'\\', rest.as_bytes().get(end..)?)?;
                    element.push_str(&rest[start..end]);
                    if rest.as_bytes()[end] == b'"' {
                        break;
                    }
                    (start, end) = (end + 1, end + 2);
                }
                end += 1;
                elements.push(Some(element));
            }
            _ => {
                end = rest.find([',', '}'])?;
                elements.push((&rest[..end] != "NULL").then(|| rest[..end].to_owned()));
            }
        }
        rest = &rest[end..];
    }
    Some((lengths, elements))
}
