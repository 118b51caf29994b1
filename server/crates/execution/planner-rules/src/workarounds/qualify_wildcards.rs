//! Gives a wildcard the full name of its table.
//!
//! DataFusion rejects `SELECT t.* FROM app.t, u` with "Invalid qualifier t".

use kalam_sql::ast::{
    ObjectName, Select, SelectItem, SelectItemQualifiedWildcardKind, TableFactor,
};
use kalam_sql::fold;

pub(crate) fn qualify_wildcards(select: &mut Select) {
    let last = |name: &ObjectName| name.0.last()?.as_ident().map(fold);
    for item in &mut select.projection {
        if let SelectItem::QualifiedWildcard(
            SelectItemQualifiedWildcardKind::ObjectName(qualifier),
            _,
        ) = item
            && qualifier.0.len() == 1
        {
            let factors = select.from.iter().flat_map(|from| {
                from.joins
                    .iter()
                    .map(|join| &join.relation)
                    .chain([&from.relation])
            });
            let names = factors.filter_map(|factor| match factor {
                TableFactor::Table {
                    alias: Some(alias), ..
                }
                | TableFactor::Derived {
                    alias: Some(alias), ..
                } => Some(ObjectName::from(alias.name.clone())),
                TableFactor::Table { name, .. } => Some(name.clone()),
                _ => None,
            });
            if let [only] = &Vec::from_iter(names.filter(|name| last(name) == last(qualifier)))[..]
            {
                *qualifier = only.clone();
            }
        }
    }
}
