//! Finds the writes and the DDL in the body of a DO block or a routine, without parsing its control flow.

use kalam_link::core::statements::{Piece, pieces, split};

use super::{code_pieces, is_any_of, starts_with};

const DDL: [&str; 6] = ["CREATE", "ALTER", "DROP", "GRANT", "REVOKE", "COMMENT"];
const WRITES: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "WITH"];

/// Returns whether `sql` is a DO block with DDL.
pub fn has_ddl(sql: &str) -> bool {
    let has_ddl =
        |body: &String| split(body).any(|part| starts_with(split_off_statement(part.text).1, &DDL));
    starts_with(sql, &["DO"]) && strings(sql).iter().any(has_ddl)
}

/// Returns the contents of a statement's strings, which include its body.
pub fn strings(sql: &str) -> Vec<String> {
    let strings = code_pieces(sql).filter(|(piece, _)| *piece == Piece::String);
    strings.filter_map(|(_, text)| unquote(text)).collect()
}

fn unquote(string: &str) -> Option<String> {
    Some(match string.strip_prefix('$') {
        Some(rest) => {
            let delimiter = rest.find('$')? + 2;
            string[delimiter..string.len() - delimiter].to_owned()
        }
        None => string[string.find('\'')? + 1..string.len() - 1].replace("''", "'"),
    })
}

/// Splits a part of a body into its control flow or query, and the write or DDL that follows. Either can be empty.
pub fn split_off_statement(text: &str) -> (&str, &str) {
    let (mut at, mut may_start) = (0, true);
    for (piece, word) in pieces(text) {
        if may_start && (is_any_of(word, &DDL) || is_any_of(word, &WRITES)) {
            break;
        }
        if !matches!(piece, Piece::Space | Piece::Comment) {
            may_start = is_any_of(word, &["BEGIN", "THEN", "ELSE", "LOOP"]);
        }
        at += word.len();
    }
    text.split_at(at)
}
