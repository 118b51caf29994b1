//! Replaces each `FILE('key')` or `FILE("key")` of a multipart request with a parameter, before parsing.

use kalam_link_core::statements::parameter_number;

use kalam_sql::{Error, code_pieces};

/// Returns the new SQL text, and the key of each new parameter. These follow the `params` parameters of the request.
pub(super) fn replace_file_placeholders(
    sql: &str,
    params: usize,
) -> Result<(String, Vec<String>), Error> {
    let (starts, code) = code_pieces(sql);
    let mut numbers = code.iter().copied().filter_map(parameter_number);
    if let Some(index) = numbers.find(|number| *number > params) {
        return Err(Error::MissingParameter { index });
    }
    let (mut replaced, mut keys, mut copied) = (String::new(), Vec::new(), 0);
    for (at, pieces) in code.windows(5).enumerate() {
        // After these pieces, `file ("x")` is a table with a column list.
        let names_table = |before: &str| before == "." || before.eq_ignore_ascii_case("INTO");
        if let [before, word, "(", quoted, ")"] = *pieces
            && word.eq_ignore_ascii_case("FILE")
            && !names_table(before)
            && let Some(key) = unquote(quoted, "'").or_else(|| unquote(quoted, "\""))
        {
            keys.push(key);
            replaced.push_str(&sql[copied..starts[at + 1]]);
            replaced.push_str(&format!("${} ", params + keys.len()));
            copied = starts[at + 4] + 1;
        }
    }
    Ok((replaced + &sql[copied..], keys))
}

fn unquote(piece: &str, quote: &str) -> Option<String> {
    let inside = piece.strip_prefix(quote)?.strip_suffix(quote)?;
    Some(inside.replace(&quote.repeat(2), quote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_are_replaced() {
        let sql = r#"INSERT INTO file ("f") VALUES ($1, file ( 'it''s' ), 'FILE("x")', FILE("B")) -- FILE('c')"#;
        let (replaced, keys) = replace_file_placeholders(sql, 1).unwrap();
        let expected = r#"INSERT INTO file ("f") VALUES ($1, $2 , 'FILE("x")', $3 ) -- FILE('c')"#;
        assert_eq!(replaced, expected);
        assert_eq!(keys, ["it's", "B"]);
        assert!(replace_file_placeholders(sql, 0).is_err());
    }
}
