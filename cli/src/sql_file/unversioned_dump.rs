//! Keeps the meaning of a dump from a server of SQL version 5. Such a dump has no version line, so only its layout
//! distinguishes it from a script that was written for the current version.

use kalam_link::core::statements::{Piece, pieces, split};

/// The start of the first line of a later dump. The server writes it, so it does not depend on the version of `kalam`.
const VERSION_LINE: &str = "-- KalamDB SQL version ";

const CREATE_TABLE: [&str; 3] = [
    "CREATE USER TABLE ",
    "CREATE SHARED TABLE ",
    "CREATE STREAM TABLE ",
];

/// The other statements in which a dump has types.
const WITH_TYPES: [&str; 3] = ["ALTER TABLE ", "CREATE FUNCTION ", "CREATE PROCEDURE "];

/// Returns whether `script` has no version line, and creates its tables and their namespaces exactly as a dump does.
pub fn is_dump(script: &str) -> bool {
    if script.lines().any(|line| line.starts_with(VERSION_LINE)) {
        return false;
    }
    let (mut namespaces, mut has_table) = (vec!["\"default\""], false);
    for statement in split(script) {
        let sql = statement.text;
        namespaces.extend(sql.strip_prefix("CREATE NAMESPACE "));
        if let Some(table) = CREATE_TABLE.iter().find_map(|own| sql.strip_prefix(*own)) {
            if !has_dump_layout(table, &namespaces) {
                return false;
            }
            has_table = true;
        }
    }
    has_table
}

/// Returns a dump whose policies have their version, whose FLOAT keeps 32 bits, and whose routines can precede their
/// views. Line numbers do not change.
pub fn upgraded(dump: &str) -> String {
    let (mut script, mut copied) = (String::new(), 0);
    for statement in split(dump) {
        let sql = statement.text;
        script.push_str(&dump[copied..statement.start]);
        copied = statement.start + sql.len();
        let mut starts = CREATE_TABLE.iter().chain(&WITH_TYPES);
        if starts.any(|own| sql.starts_with(*own)) {
            // A dump has its routines before its views.
            let sql = sql.replacen("\n  LANGUAGE sql", "\n  LANGUAGE sql NOT VALID", 1);
            script
                .extend(pieces(&sql).map(|(_, text)| if text == "FLOAT" { "REAL" } else { text }));
        } else {
            script.push_str(&with_policy_version(sql));
        }
    }
    script.push_str(&dump[copied..]);
    script
}

/// Adds the version to each condition of a CREATE POLICY, so that the server closes those whose result has changed.
pub fn with_policy_version(sql: &str) -> String {
    if !sql.starts_with("CREATE POLICY ") {
        return sql.to_owned();
    }
    let (mut result, mut read) = (String::new(), 0);
    let (mut depth, mut is_condition) = (0_usize, false);
    for (piece, text) in pieces(sql) {
        result.push_str(text);
        read += text.len();
        match text {
            "(" => depth += 1,
            ")" => {
                depth = depth.saturating_sub(1);
                if depth == 0 && is_condition && !sql[read..].trim_start().starts_with("EDITION") {
                    result.push_str(" EDITION 5");
                }
            }
            _ if depth == 0 && !matches!(piece, Piece::Space | Piece::Comment) => {
                is_condition = matches!(text, "USING" | "CHECK");
            }
            _ => {}
        }
    }
    result
}

/// Checks the text after CREATE TABLE: a qualified name, and one element per line, with the keys apart from the columns.
fn has_dump_layout(table: &str, namespaces: &[&str]) -> bool {
    let mut lines = table.lines();
    let is_qualified = |name: &str| {
        let mut rests = namespaces.iter().filter_map(|own| name.strip_prefix(*own));
        rests.any(|rest| rest.starts_with('.') && rest.ends_with(" ("))
    };
    let is_element = |line: &str| {
        line.strip_prefix("  ").is_some_and(|element| {
            let is_key =
                |(_, word): (Piece, &str)| matches!(word, "PRIMARY" | "UNIQUE" | "REFERENCES");
            element.starts_with("CONSTRAINT ")
                || element.starts_with("PRIMARY KEY (")
                || !(element.starts_with(' ') || pieces(element).any(is_key))
        })
    };
    lines.next().is_some_and(is_qualified)
        && lines.next_back().is_some_and(|last| last.starts_with(')'))
        && lines.all(is_element)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUMP: &str = "CREATE NAMESPACE app;

CREATE SHARED TABLE app.t (
  id INT NOT NULL,
  float FLOAT,
  s TEXT DEFAULT 'FLOAT',
  PRIMARY KEY (id)
);

CREATE POLICY p ON app.t FOR ALL
  USING (lower(s) <> ')')
  WITH CHECK (id > 0) EDITION 2
  WITH (security_invoker = false);
";

    #[test]
    fn a_dump_keeps_its_types_and_the_version_of_its_policies() {
        assert!(is_dump(DUMP));
        assert!(is_dump(&DUMP.replace('\n', "\r\n")));
        let expected = DUMP
            .replace("float FLOAT", "float REAL")
            .replace("')')", "')') EDITION 5");
        assert_eq!(upgraded(DUMP), expected);
    }

    #[test]
    fn a_routine_can_precede_its_view() {
        let dump = "CREATE FUNCTION app.f()\n  RETURNS INT\n  LANGUAGE sql\nAS $$TABLE v$$;";
        assert_eq!(upgraded(dump), dump.replace("sql", "sql NOT VALID"));
    }

    #[test]
    fn other_scripts_are_not_dumps() {
        for script in [
            format!("{VERSION_LINE}6\n{DUMP}"),
            DUMP.replace("id INT NOT NULL", "id INT PRIMARY KEY"),
            DUMP.replace("CREATE NAMESPACE app;", ""),
            DUMP.replace("\n  ", " "),
            "SELECT 1".to_owned(),
        ] {
            assert!(!is_dump(&script), "{script}");
        }
    }
}
