//! Replaces PostgreSQL's default schema `public` with the namespace `default` in SQL text.
//!
//! The text is changed before it is parsed, so stored views and forwarded statements contain the real name.

use crate::array_params::code_pieces;

/// The alias of the default namespace, which applies while no namespace has this name.
pub const PUBLIC_SCHEMA: &str = "public";

/// The keywords after which `a.b` is a table, and not a column.
const TABLE_KEYWORDS: [&str; 8] = [
    "FROM",
    "JOIN",
    "INTO",
    "UPDATE",
    "TABLE",
    "VIEW",
    "EXISTS",
    "REFERENCES",
];

/// Returns the new text, or `None` if `sql` does not use the schema or creates a namespace with its name.
pub fn replace_public_schema(sql: &str) -> Option<String> {
    let ends_with_name = |before: &str| {
        let name = before
            .trim_end_matches('"')
            .as_bytes()
            .last_chunk::<{ PUBLIC_SCHEMA.len() }>();
        name.is_some_and(|name| name.eq_ignore_ascii_case(PUBLIC_SCHEMA.as_bytes()))
    };
    if !sql.split('.').any(ends_with_name) {
        return None;
    }
    let (starts, code) = code_pieces(sql);
    let is = |at: usize, offset: isize, word: &str| {
        let piece = at.checked_add_signed(offset).and_then(|at| code.get(at));
        piece.is_some_and(|piece| piece.eq_ignore_ascii_case(word))
    };
    let (qualifiers, others): (Vec<usize>, Vec<usize>) = (0..code.len())
        .filter(|at| is(*at, 0, PUBLIC_SCHEMA) || code[*at] == "\"public\"")
        .partition(|at| is(*at, 1, ".") && !is(*at, -1, "."));
    let follows_create = |at: usize, offset: isize| {
        is(at, offset - 1, "CREATE") && (is(at, offset, "SCHEMA") || is(at, offset, "NAMESPACE"))
    };
    if others
        .iter()
        .any(|at| follows_create(*at, -1) || follows_create(*at, -4))
    {
        return None;
    }
    // If a table or an alias may have the name, `public.x` may be its column.
    let is_ambiguous = others.iter().any(|at| !is(*at, -1, "TO"));
    let is_schema = |at: &usize| {
        let follows_keyword = TABLE_KEYWORDS.iter().any(|word| is(*at, -1, word))
            || (is(*at, -1, "ON")
                && ["(", "USING", "FOR", "AS", "TO"]
                    .iter()
                    .any(|word| is(*at, 3, word)));
        // FROM also occurs in IS DISTINCT FROM and in calls such as `extract(year FROM …)`.
        let is_operand = is(*at, -1, "FROM") && (is(*at, -2, "DISTINCT") || is(*at, -3, "("));
        !is_ambiguous || is(*at, 3, ".") || (follows_keyword && !is_operand)
    };
    let (mut replaced, mut copied) = (String::new(), 0);
    for at in qualifiers.into_iter().filter(is_schema) {
        replaced.extend([&sql[copied..starts[at]], "\"default\""]);
        copied = starts[at] + code[at].len();
    }
    (copied > 0).then(|| replaced + &sql[copied..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_schema_is_replaced() {
        for (sql, expected) in [
            (
                r#"SELECT 'public.t' FROM "public"."t", PUBLIC.u"#,
                Some(r#"SELECT 'public.t' FROM "default"."t", "default".u"#),
            ),
            (
                "SELECT public.t.public FROM public.t",
                Some(r#"SELECT "default".t.public FROM "default".t"#),
            ),
            (
                "CREATE POLICY p ON public.t TO public",
                Some(r#"CREATE POLICY p ON "default".t TO public"#),
            ),
            (
                "SELECT public.id, extract(year FROM public.at) FROM t public",
                None,
            ),
            (
                "CREATE INDEX ON public.t (public)",
                Some(r#"CREATE INDEX ON "default".t (public)"#),
            ),
            ("SELECT app.public.id FROM app.public, republic.t", None),
            (
                "CREATE SCHEMA IF NOT EXISTS public; CREATE TABLE public.t (id INT)",
                None,
            ),
        ] {
            assert_eq!(replace_public_schema(sql).as_deref(), expected, "{sql}");
        }
    }
}
