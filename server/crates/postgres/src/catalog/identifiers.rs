//! Quotes and splits SQL identifiers by PostgreSQL's rules.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kalam_link_core::statements::{Piece, pieces};
use kalam_sql::fold;
use sqlparser::ast::ObjectName;

/// The keywords that PostgreSQL 15 quotes, each with its category code.
pub(crate) static KEYWORDS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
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

pub(crate) fn quote(name: &str) -> String {
    let is_start = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_plain =
        name.starts_with(is_start) && name.chars().all(|c| is_start(c) || c.is_ascii_digit());
    if is_plain && !KEYWORDS.contains_key(name) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Splits a qualified name into its case-folded parts. Returns `None` if the name is malformed.
pub(crate) fn split(text: &str) -> Option<Vec<String>> {
    let mut pieces = pieces(text).filter(|(kind, _)| *kind != Piece::Space);
    let mut parts = Vec::new();
    loop {
        parts.push(match pieces.next()? {
            (Piece::Word, word) => word.to_ascii_lowercase(),
            (Piece::QuotedName, quoted) => quoted[1..quoted.len() - 1].replace("\"\"", "\""),
            _ => return None,
        });
        match pieces.next() {
            None => return Some(parts),
            Some((_, ".")) => {}
            Some(_) => return None,
        }
    }
}

pub(crate) fn parts(name: &ObjectName) -> Vec<String> {
    name.0
        .iter()
        .filter_map(|part| part.as_ident())
        .map(fold)
        .collect()
}

/// Returns the name of a function or collation without the catalog's schema.
pub(crate) fn builtin_name(name: &ObjectName) -> String {
    match parts(name).as_slice() {
        [schema, name] if schema == "pg_catalog" || schema == "information_schema" => name.clone(),
        parts => parts.join("."),
    }
}
