//! The relations of `pg_catalog` and `information_schema`, read from the two data files in this directory.

use std::sync::LazyLock;

use super::{DATABASE, Oid};
use crate::catalog::types;
use crate::protocol::types::Column;

pub(crate) const PG_CATALOG: &str = "pg_catalog";
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";

pub(crate) static ALL: LazyLock<Vec<SystemRelation>> = LazyLock::new(|| {
    let entries = include_str!("system_relations.txt").split("\n\n").skip(1);
    entries
        .map(|entry| parse(entry).expect("the embedded file is well-formed"))
        .collect()
});

/// The definition of a catalog table or view.
pub(crate) struct SystemRelation {
    pub namespace: &'static str,
    pub name: &'static str,
    pub oid: Oid,
    pub relkind: &'static str,
    pub columns: Vec<Column>,
    pub not_null: Vec<bool>,
    /// The query that computes the rows, unless the module `rows` builds them.
    pub query: Option<&'static str>,
}

pub(crate) fn find(parts: &[String]) -> Option<&'static SystemRelation> {
    let (namespace, name) = match parts {
        [name] => (PG_CATALOG, name),
        [namespace, name] => (namespace.as_str(), name),
        [database, namespace, name] if database == DATABASE => (namespace.as_str(), name),
        _ => return None,
    };
    ALL.iter()
        .find(|one| one.name == name && one.namespace == namespace)
}

/// Returns whether a name refers to the catalog, even if the relation is not implemented.
pub(crate) fn is_catalog_name(parts: &[String]) -> bool {
    match parts {
        [.., namespace, _] => namespace == PG_CATALOG || namespace == INFORMATION_SCHEMA,
        _ => find(parts).is_some(),
    }
}

fn parse(entry: &'static str) -> Option<SystemRelation> {
    let mut words = entry.split_whitespace();
    let (namespace, name) = (words.next()?, words.next()?);
    let (oid, relkind) = (words.next()?.parse().ok()?, words.next()?);
    let (mut columns, mut not_null) = (Vec::new(), Vec::new());
    for word in words {
        let (name, pg_type) = word.trim_end_matches('!').split_once(':')?;
        columns.push(Column::new(name, types::by_name(pg_type)?));
        not_null.push(word.ends_with('!'));
    }
    let view =
        include_str!("system_views.sql").split_once(&format!("CREATE VIEW {namespace}.{name} AS"));
    let query = view.and_then(|(_, rest)| rest.split(';').next());
    Some(SystemRelation {
        namespace,
        name,
        oid,
        relkind,
        columns,
        not_null,
        query,
    })
}
