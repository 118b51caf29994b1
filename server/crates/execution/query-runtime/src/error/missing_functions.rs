//! Names the form that works for PostgreSQL functions that KalamDB lacks.

/// Returns the hint for an unknown function. `suggestion` is a known function with a similar name.
pub(super) fn hint(name: &str, suggestion: Option<&str>) -> Option<String> {
    let advice = match name {
        "regexp_matches" => {
            "regexp_match returns the groups of the first match, and regexp_substr(text, pattern, 1, n) returns the nth match"
        }
        "pg_typeof" => "every result lists the types of its columns; for a table, use DESCRIBE",
        "json_each" | "jsonb_each" | "json_each_text" | "jsonb_each_text" => {
            "call it in FROM: SELECT e.key, e.value FROM t, jsonb_each(t.j) AS e"
        }
        "file" => "FILE('key') needs a multipart/form-data request with the part `file:key`",
        "setval" => {
            "use ALTER TABLE … ALTER COLUMN … RESTART AFTER n; setval works only on the PostgreSQL listener, in a query without tables"
        }
        "nextval" | "currval" | "lastval" => {
            "use a SERIAL column, and read its number with INSERT … RETURNING"
        }
        _ if name.starts_with("jsonb_path_") => {
            "read values with ->, ->>, #> and #>>, and search with @> and ?"
        }
        _ => return suggestion.map(|name| format!("did you mean `{name}`?")),
    };
    Some(advice.to_owned())
}
