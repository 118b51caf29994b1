//! Recognises the down migrations of other tools, which undo a migration and must never run as a part of it.

use kalam_link::core::statements::{Piece, pieces};

/// The half of a file that a marker comment starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Up,
    Down,
}

/// Returns `text` without its down sections. Line numbers stay the same.
pub fn remove(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let (mut section, mut is_in_statement, mut starts_line) = (None, false, true);
    for (piece, text) in pieces(text) {
        match piece {
            Piece::Comment => {
                let comment = text.to_ascii_lowercase();
                let words = Vec::from_iter(
                    comment
                        .split(|c: char| c.is_whitespace() || "-=*#/:()".contains(c))
                        .filter(|word| !word.is_empty()),
                );
                let heading = heading(&words, section).filter(|_| starts_line && !is_in_statement);
                if let Some(next) = tool_marker(&comment, &words).or(heading) {
                    // The last statement of a section needs no semicolon.
                    kept.push(';');
                    (section, is_in_statement) = (Some(next), false);
                }
            }
            Piece::Space => {}
            _ => is_in_statement = piece != Piece::Semicolon,
        }
        starts_line = text.ends_with('\n') || (starts_line && piece == Piece::Space);
        match section {
            Some(Section::Down) => kept.extend(text.matches('\n')),
            _ => kept.push_str(text),
        }
    }
    kept
}

/// Returns whether the name marks a whole file as a down migration, as in golang-migrate, sqlx, Postgrator and yoyo.
pub fn is_down_file(name: &str) -> bool {
    name.to_ascii_lowercase()
        .split('.')
        .any(|part| matches!(part, "down" | "undo" | "rollback"))
}

/// Returns whether `name` is the down migration of `other`, a file with the same number.
pub fn undoes(name: &str, other: &str) -> bool {
    let (name, other) = (name.to_ascii_lowercase(), other.to_ascii_lowercase());
    // `0003_scale_down.sql` is an ordinary migration, unless `0003_scale_up.sql` exists.
    (is_down_file(&name) && !is_down_file(&other))
        || name
            .strip_suffix("down.sql")
            .is_some_and(|stem| other.strip_suffix("up.sql") == Some(stem))
}

/// Recognises the markers of dbmate, goose, sql-migrate, Play, MyBatis and tern.
fn tool_marker(comment: &str, words: &[&str]) -> Option<Section> {
    match words {
        ["migrate", ..] if !comment.contains("migrate:") => None,
        ["migrate" | "+goose" | "+migrate", "up", ..] | ["!ups"] => Some(Section::Up),
        ["migrate" | "+goose" | "+migrate", "down", ..]
        | ["!downs" | "@undo"]
        | ["create", "above", "drop", "below"] => Some(Section::Down),
        _ => None,
    }
}

/// Recognises headings in plain words, such as those of node-pg-migrate. The forms that could be an ordinary comment count
/// only after an up marker.
fn heading(words: &[&str], current: Option<Section>) -> Option<Section> {
    match words {
        ["up"] | ["up", "migration", ..] => Some(Section::Up),
        ["down"] | ["down", "migration"] => Some(Section::Down),
        ["down", "migration" | "rollback", ..] | ["rollback" | "undo"] => {
            current.and(Some(Section::Down))
        }
        _ => None,
    }
}
