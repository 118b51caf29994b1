//! What a query reads, in the order in which `*` shows it, and which columns USING has joined into one.

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, ObjectName, Query, SelectItem, SetExpr, TableAlias,
};

use crate::common::identifiers::folded;

/// A piece of what `*` shows.
#[derive(Debug)]
pub(super) enum Part {
    Merged(Merged),
    Source(Source),
}

/// A column of USING: one for those of both sides.
#[derive(Debug)]
pub(super) struct Merged {
    pub name: String,
    /// `None` if several subqueries may have it.
    pub value: Option<Box<Expr>>,
    /// It is known which columns of the sources it stands for.
    pub is_placed: bool,
}

/// Something after FROM.
#[derive(Debug)]
pub(super) struct Source {
    /// What its columns are named after.
    pub qualifier: Option<ObjectName>,
    /// Those that `*` shows, or `None` if only the planner knows them.
    pub columns: Option<Vec<String>>,
    /// Whether it has `_seq` besides.
    pub has_seq: bool,
    /// Columns that are shown as merged ones.
    pub merged: Vec<String>,
}

impl Source {
    fn has(&self, name: &str) -> Option<bool> {
        if self.merged.iter().any(|merged| merged == name) {
            return Some(false);
        }
        let columns = self.columns.as_ref()?;
        Some(columns.iter().any(|column| column == name))
    }
}

/// How the rows of two sides come together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Joining {
    Inner,
    Left,
    Right,
    Full,
}

/// Both sides of a join by the columns `names`: these first, as SQL has it.
pub(super) fn merge(
    mut left: Vec<Part>,
    mut right: Vec<Part>,
    names: &[String],
    joining: Joining,
) -> Vec<Part> {
    let merged = names.iter().map(|name| {
        let (left, right) = (take(&mut left, name), take(&mut right, name));
        let is_placed = left.is_some() && right.is_some();
        let value = match joining {
            Joining::Inner => left.or(right),
            Joining::Left => left,
            Joining::Right => right,
            Joining::Full => left
                .zip(right)
                .map(|(left, right)| coalesce(vec![left, right])),
        };
        Part::Merged(Merged {
            name: name.clone(),
            value: value.map(Box::new),
            is_placed,
        })
    });
    let mut parts = merged.collect::<Vec<_>>();
    parts.append(&mut left);
    parts.append(&mut right);
    parts
}

/// Takes the column out of what `*` shows of `parts`; `None` if it is not known whose it is.
fn take(parts: &mut Vec<Part>, name: &str) -> Option<Expr> {
    let merged = |part: &Part| matches!(part, Part::Merged(merged) if merged.name == name);
    if let Some(at) = parts.iter().position(merged) {
        let Part::Merged(merged) = parts.remove(at) else {
            return None;
        };
        let value = merged.value.filter(|_| merged.is_placed);
        return value.map(|value| *value);
    }
    let sources = || {
        parts
            .iter()
            .enumerate()
            .filter_map(|(at, part)| match part {
                Part::Source(source) => Some((at, source.has(name))),
                Part::Merged(_) => None,
            })
    };
    let only = |wanted: Option<bool>| {
        let mut found = sources().filter(|(_, has)| *has == wanted);
        found.next().filter(|_| found.next().is_none())
    };
    let (at, _) = match sources().any(|(_, has)| has == Some(true)) {
        true => only(Some(true))?,
        false => only(None)?,
    };
    let Part::Source(source) = &mut parts[at] else {
        return None;
    };
    let mut column = idents(source.qualifier.as_ref()?)?;
    column.push(quoted(name));
    source.merged.push(name.to_owned());
    Some(Expr::CompoundIdentifier(column))
}

/// The columns that both sides have, in the order of the left one. `None` if some are not known.
pub(super) fn common(left: &[Part], right: &[Part]) -> Option<Vec<String>> {
    let right = names(right)?;
    let mut common = names(left)?;
    common.retain(|name| right.contains(name));
    Some(common)
}

fn names(parts: &[Part]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for part in parts {
        match part {
            Part::Merged(merged) => names.push(merged.name.clone()),
            Part::Source(source) => {
                let columns = source.columns.as_ref()?.iter();
                names.extend(
                    columns
                        .filter(|name| !source.merged.contains(name))
                        .cloned(),
                );
            }
        }
    }
    Some(names)
}

/// What an unqualified name of a column means if it is one of USING.
pub(super) enum Meaning<'a> {
    /// Another one, or one that the planner has to find.
    Other,
    Merged(&'a Expr),
    /// There is another of its name.
    Ambiguous,
}

pub(super) fn meaning<'a>(parts: &'a [Part], name: &str) -> Meaning<'a> {
    let mut meaning = Meaning::Other;
    let mut columns = 0;
    for part in parts {
        match part {
            Part::Merged(merged) if merged.name == name => {
                columns += 1;
                if let Some(value) = &merged.value {
                    meaning = Meaning::Merged(value);
                }
            }
            Part::Source(source) if source.has(name) == Some(true) => columns += 1,
            _ => {}
        }
    }
    match meaning {
        Meaning::Merged(_) if columns > 1 => Meaning::Ambiguous,
        meaning => meaning,
    }
}

/// The columns of a subquery, as far as its text tells them.
pub(super) fn columns_of(query: &Query, alias: Option<&TableAlias>) -> Option<Vec<String>> {
    match alias {
        Some(alias) if !alias.columns.is_empty() => {
            let names = alias.columns.iter().map(|column| folded(&column.name));
            Some(names.collect())
        }
        _ => columns_of_body(&query.body),
    }
}

fn columns_of_body(body: &SetExpr) -> Option<Vec<String>> {
    match body {
        SetExpr::Select(select) => select.projection.iter().map(name_of).collect(),
        SetExpr::SetOperation { left, .. } => columns_of_body(left),
        SetExpr::Query(query) => columns_of_body(&query.body),
        _ => None,
    }
}

/// The name of a result column; `None` for wildcards.
pub(super) fn name_of(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
        SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(folded(column)),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => parts.last().map(folded),
        SelectItem::UnnamedExpr(expr) => Some(expr.to_string()),
        _ => None,
    }
}

pub(super) fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

fn idents(name: &ObjectName) -> Option<Vec<Ident>> {
    let parts = name.0.iter().map(|part| part.as_ident().cloned());
    parts.collect()
}

fn coalesce(values: Vec<Expr>) -> Expr {
    Expr::Function(kalam_sql::call(Ident::new("coalesce").into(), values))
}
