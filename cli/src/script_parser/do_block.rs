//! Finds the writes and the DDL in the body of a DO block, without parsing its control flow.

use kalam_link::core::statements::{Piece, pieces, split};

use super::{code_pieces, is_any_of, starts_with};

const DDL: [&str; 6] = ["CREATE", "ALTER", "DROP", "GRANT", "REVOKE", "COMMENT"];
const WRITES: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "WITH"];

/// Returns whether `sql` is a DO block with DDL, whose statements commit separately.
pub fn has_ddl(sql: &str) -> bool {
    statements(sql).iter().any(|one| starts_with(one, &DDL))
}

/// Returns the writes and the DDL in all branches of a DO block. Any other statement has none.
pub fn statements(sql: &str) -> Vec<String> {
    if !starts_with(sql, &["DO"]) {
        return Vec::new();
    }
    let strings = code_pieces(sql).filter(|(piece, _)| *piece == Piece::String);
    let bodies = Vec::from_iter(strings.filter_map(|(_, text)| unquote(text)));
    let parts = bodies.iter().flat_map(|body| split(body));
    parts
        .filter_map(|one| without_control_flow(one.text))
        .collect()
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

fn without_control_flow(text: &str) -> Option<String> {
    let (mut at, mut may_start) = (0, true);
    for (piece, word) in pieces(text) {
        if may_start && (is_any_of(word, &DDL) || is_any_of(word, &WRITES)) {
            return Some(text[at..].to_owned());
        }
        if !matches!(piece, Piece::Space | Piece::Comment) {
            may_start = is_any_of(word, &["BEGIN", "THEN", "ELSE", "LOOP"]);
        }
        at += word.len();
    }
    None
}
