//! Recognizes the statements that the server rejects as unsupported.

use crate::error::Error;

/// Returns the error for a statement that starts with one of the [`UNSUPPORTED_KEYWORDS`].
pub(crate) fn unsupported_statement(keyword: &str) -> Error {
    let hint = match keyword {
        "VACUUM" => Some("remove the statement: the server maintains its tables automatically"),
        "COPY" => Some("use kalam import and kalam export, or \\copy in the kalam shell"),
        "GRANT" | "REVOKE" => Some(
            "control access with a user's role, a table's ACCESS_LEVEL and WRITE_LEVEL, or CREATE POLICY; GRANT UPDATE and REVOKE UPDATE protect columns",
        ),
        "MERGE" => Some("use INSERT … ON CONFLICT, UPDATE … FROM or DELETE … USING"),
        "PREPARE" | "DEALLOCATE" => {
            Some("send the statement with parameters: the server caches its plan")
        }
        _ => None,
    };
    Error::UnsupportedClause {
        clause: keyword.to_owned(),
        hint,
    }
}

/// The first keywords of other databases' statements. They fail with UNSUPPORTED instead of a syntax error.
pub(crate) const UNSUPPORTED_KEYWORDS: [&str; 39] = [
    "ATTACH",
    "CHECKPOINT",
    "CLOSE",
    "COPY",
    "DEALLOCATE",
    "DECLARE",
    "DENY",
    "DETACH",
    "DISCARD",
    "EXEC",
    "EXECUTE",
    "EXPORT",
    "FETCH",
    "FLUSH",
    "GRANT",
    "IMPORT",
    "INSTALL",
    "KILL",
    "LISTEN",
    "LOAD",
    "MERGE",
    "MOVE",
    "MSCK",
    "NOTIFY",
    "OPTIMIZE",
    "PRAGMA",
    "PREPARE",
    "REFRESH",
    "REINDEX",
    "RENAME",
    "REPLACE",
    "RESET",
    "REVOKE",
    "SET",
    "TABLE",
    "UNCACHE",
    "UNLISTEN",
    "UNLOAD",
    "VACUUM",
];
