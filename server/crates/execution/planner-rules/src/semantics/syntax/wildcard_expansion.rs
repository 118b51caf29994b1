//! Expands `*` where DataFusion would return the wrong columns. The expansion omits `_seq` and includes each USING
//! column once.
//!
//! A query without USING needs the expansion too, because DataFusion 56 applies the USING of any subquery or view to it:
//! `SELECT * FROM t x, t y WHERE EXISTS (SELECT 1 FROM t x JOIN t y USING (a))` would omit `y.a`.

use datafusion::sql::sqlparser::ast::{
    ExcludeSelectItem, Expr, ObjectName, Select, SelectItem, SelectItemQualifiedWildcardKind,
    WildcardAdditionalOptions,
};
use kalam_sql::fold;

use super::from_sources::{FromPart, FromSource, UsingResolution, quoted, resolve_name};
use super::repeated_names::numbered;
use super::using_columns::result_column;
use crate::error::Error;

/// Expands the wildcards of `select`. `has_outer` is true if it has a USING or NATURAL outer join, after which one of
/// two joined columns may be NULL while the other is not.
pub(super) fn expand_wildcards(
    select: &mut Select,
    parts: &[FromPart],
    has_outer: bool,
) -> Result<(), Error> {
    for item in std::mem::take(&mut select.projection) {
        match item {
            SelectItem::Wildcard(options) => match parts {
                [FromPart::Source(source)] => {
                    let options = excluding(options, &hidden(source));
                    select.projection.push(SelectItem::Wildcard(options));
                }
                _ => match items_per_part(&options, parts, select.projection.len()) {
                    Some(items) => select.projection.extend(items),
                    None if has_outer || parts.iter().any(exposes_seq) => {
                        let what = "this wildcard over several tables";
                        let hint = "list the columns explicitly";
                        return Err(Error::unsupported_with_hint(what, hint));
                    }
                    None => select.projection.push(SelectItem::Wildcard(options)),
                },
            },
            SelectItem::QualifiedWildcard(kind, options) => {
                let options = excluding(options, system_columns(&kind, parts));
                let item = SelectItem::QualifiedWildcard(kind, options);
                select.projection.push(item);
            }
            other => select.projection.push(other),
        }
    }
    Ok(())
}

/// Returns the SELECT items of the parts, or `None` if a part cannot be named. `first` is the position of the first item.
fn items_per_part(
    options: &WildcardAdditionalOptions,
    parts: &[FromPart],
    first: usize,
) -> Option<Vec<SelectItem>> {
    let is_plain = options.opt_exclude.is_none()
        && options.opt_except.is_none()
        && options.opt_replace.is_none()
        && options.opt_rename.is_none()
        && options.opt_ilike.is_none();
    if !is_plain {
        return None;
    }
    let item = |(part, position): (&FromPart, usize)| match part {
        FromPart::Merged(merged) if !merged.is_resolved => None,
        FromPart::Merged(merged) => {
            let name = match resolve_name(parts, &merged.name) {
                UsingResolution::Ambiguous => numbered(&merged.name, position),
                _ => merged.name.clone(),
            };
            Some(vec![result_column(*merged.value.clone()?, &name)])
        }
        // If only the merged column were numbered, an enclosing query would take this column for the only one with the name.
        FromPart::Source(source)
            if let Some(columns) = shown_columns(source)
                && columns.iter().any(|name| is_computed(parts, name)) =>
        {
            let item = |name: &str| {
                let expr = source.column(name)?;
                Some(if is_computed(parts, name) {
                    let alias = quoted(&numbered(name, position));
                    SelectItem::ExprWithAlias { expr, alias }
                } else {
                    SelectItem::UnnamedExpr(expr)
                })
            };
            columns.into_iter().map(item).collect()
        }
        FromPart::Source(source) => {
            let qualifier = source.qualifier.clone()?;
            let kind = SelectItemQualifiedWildcardKind::ObjectName(qualifier);
            let options = excluding(WildcardAdditionalOptions::default(), &hidden(source));
            Some(vec![SelectItem::QualifiedWildcard(kind, options)])
        }
    };
    let items: Option<Vec<Vec<SelectItem>>> = parts.iter().zip(first..).map(item).collect();
    Some(items?.concat())
}

/// Returns whether FULL JOIN has merged a column `name`.
fn is_computed(parts: &[FromPart], name: &str) -> bool {
    parts.iter().any(|part| {
        matches!(part, FromPart::Merged(merged)
            if merged.name == name && matches!(merged.value.as_deref(), Some(Expr::Function(_))))
    })
}

fn shown_columns(source: &FromSource) -> Option<Vec<&str>> {
    let (columns, hidden) = (source.columns.as_ref()?.iter(), hidden(source));
    Some(Vec::from_iter(
        columns
            .map(String::as_str)
            .filter(|name| !hidden.contains(name)),
    ))
}

/// Returns the columns of `source` that `*` omits.
fn hidden(source: &FromSource) -> Vec<&str> {
    let merged = source.merged.iter().map(String::as_str);
    merged
        .chain(source.system_columns.iter().copied())
        .collect()
}

pub(super) fn exposes_seq(part: &FromPart) -> bool {
    matches!(part, FromPart::Source(source) if !source.system_columns.is_empty())
}

pub(super) fn excluding(
    mut options: WildcardAdditionalOptions,
    columns: &[&str],
) -> WildcardAdditionalOptions {
    if columns.is_empty() {
        return options;
    }
    let mut names = match options.opt_exclude.take() {
        None => Vec::new(),
        Some(ExcludeSelectItem::Single(name)) => vec![name],
        Some(ExcludeSelectItem::Multiple(names)) => names,
    };
    for column in columns {
        if !names.iter().any(|name| parts_of(name) == [*column]) {
            names.push(vec![quoted(column)].into());
        }
    }
    options.opt_exclude = Some(ExcludeSelectItem::Multiple(names));
    options
}

/// Returns the system columns of the source that a qualified wildcard names.
fn system_columns(
    kind: &SelectItemQualifiedWildcardKind,
    parts: &[FromPart],
) -> &'static [&'static str] {
    let SelectItemQualifiedWildcardKind::ObjectName(wanted) = kind else {
        return &[];
    };
    let wanted = parts_of(wanted);
    let found = parts.iter().find_map(|part| match part {
        FromPart::Source(source) if exposes_seq(part) => parts_of(source.qualifier.as_ref()?)
            .ends_with(&wanted)
            .then_some(source.system_columns),
        _ => None,
    });
    found.unwrap_or_default()
}

fn parts_of(name: &ObjectName) -> Vec<String> {
    name.0
        .iter()
        .filter_map(|part| part.as_ident().map(fold))
        .collect()
}
