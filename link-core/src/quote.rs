//! Quotes identifiers and string literals for SQL text. The server and the CLI share this module.
//!
//! Use [`identifier`] for SQL that only a parser reads. The other forms omit the quotes where they can, for text that
//! users see.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The keywords that PostgreSQL 15 quotes, each with its category code.
pub static POSTGRES_KEYWORDS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let categories = KEYWORDS_BY_CATEGORY.iter();
    categories
        .flat_map(|(code, words)| words.split(' ').map(|word| (word, *code)))
        .collect()
});

const KEYWORDS_BY_CATEGORY: [(&str, &str); 3] = [
    (
        "C",
        "between bigint bit boolean char character coalesce dec decimal exists extract float greatest grouping \
         inout int integer interval least national nchar none normalize nullif numeric out overlay position \
         precision real row setof smallint substring time timestamp treat trim values varchar xmlattributes \
         xmlconcat xmlelement xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable",
    ),
    (
        "R",
        "all analyse analyze and any array as asc asymmetric both case cast check collate column constraint create \
         current_catalog current_date current_role current_time current_timestamp current_user default deferrable \
         desc distinct do else end except false fetch for foreign from grant group having in initially intersect \
         into lateral leading limit localtime localtimestamp not null offset on only or order placing primary \
         references returning select session_user some symmetric table then to trailing true union unique user \
         using variadic when where window with",
    ),
    (
        "T",
        "authorization binary collation concurrently cross current_schema freeze full ilike inner is isnull join \
         left like natural notnull outer overlaps right similar tablesample verbose",
    ),
];

/// Returns a name in double quotes.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns `"namespace"."name"`.
pub fn qualified(namespace: &str, name: &str) -> String {
    format!("{}.{}", identifier(namespace), identifier(name))
}

/// Quotes a name unless it is a lower-case word. Use it where a keyword is a valid name.
pub fn if_needed(name: &str) -> String {
    if_needed_or(name, |_| false)
}

/// Like [`if_needed`], but also quotes the lower-case words for which `is_keyword` returns true.
pub fn if_needed_or(name: &str, is_keyword: impl FnOnce(&str) -> bool) -> String {
    let is_start = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_word =
        name.starts_with(is_start) && name.chars().all(|c| is_start(c) || c.is_ascii_digit());
    if is_word && !is_keyword(name) {
        name.to_owned()
    } else {
        identifier(name)
    }
}

/// Quotes a name as PostgreSQL's `quote_ident` does.
pub fn postgres_identifier(name: &str) -> String {
    if_needed_or(name, |word| POSTGRES_KEYWORDS.contains_key(word))
}

/// Returns a standard string literal, in which a backslash has no special meaning.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_strings_keep_their_meaning() {
        for name in ["", "1a", "Notes", "a b", "é"] {
            assert_eq!(if_needed(name), format!("\"{name}\""));
        }
        assert_eq!(if_needed("order"), "order");
        assert_eq!(postgres_identifier("order"), "\"order\"");
        assert_eq!(postgres_identifier("_a1"), "_a1");
        assert_eq!(qualified("a", r#"b""c"#), r#""a"."b""""c""#);
        assert_eq!(literal(r"a\'b"), r"'a\''b'");
    }
}
