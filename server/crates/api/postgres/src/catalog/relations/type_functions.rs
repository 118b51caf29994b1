//! The input and output functions of types, which `pg_type` refers to. Drivers recognise a type by their names.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::rows::{RowWriter, add_row};
use super::{Catalog, OWNER_OID, Oid, PG_CATALOG_OID};
use crate::catalog::value::Value;
use crate::catalog::{Result, types};
use crate::protocol::{Kind, Type};

const FIRST_OID: Oid = 15_000;

/// The types without an underscore in their functions' names, apart from those that start with `reg`.
const UNSEPARATED: &str = "bool bpchar bytea char cid float4 float8 int2 int2vector int4 int8 name oid oidvector text tid \
                           tsquery tsvector unknown varchar xid xid8";

/// The sorted names of the functions, which have consecutive oids.
static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let prefixes = types::ALL.iter().map(prefix).chain(["enum_".to_owned()]);
    let names = prefixes
        .flat_map(|prefix| ["in", "out", "recv", "send"].map(|end| format!("{prefix}{end}")));
    Vec::from_iter(BTreeSet::from_iter(names))
});

/// Returns the start of the names of a type's functions.
pub(super) fn prefix(pg_type: &Type) -> String {
    match (pg_type.kind(), pg_type.name()) {
        (Kind::Range(_), _) => "range_".to_owned(),
        (Kind::Multirange(_), _) => "multirange_".to_owned(),
        (Kind::Enum(_), _) => "enum_".to_owned(),
        (_, name) if name.starts_with('_') => "array_".to_owned(),
        (_, name) if name.starts_with("reg") || UNSEPARATED.split(' ').any(|one| one == name) => {
            name.to_owned()
        }
        (_, name) => format!("{name}_"),
    }
}

pub(super) fn oid(name: &str) -> Option<Oid> {
    let index = NAMES.binary_search_by_key(&name, String::as_str).ok()?;
    Some(FIRST_OID + index as Oid)
}

/// Adds the receive functions to `pg_proc`, which Npgsql joins to `pg_type`.
pub(super) fn procedures(writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for name in NAMES.iter().filter(|name| name.ends_with("recv")) {
        add_row! { writer;
            oid: oid(name), proname: name.as_str(), pronamespace: PG_CATALOG_OID, proowner: OWNER_OID, prokind: "f",
            pronargs: 1, proargtypes: Value::vector([Oid::from(Type::INTERNAL.oid())]),
        };
    }
    Ok(())
}

impl Catalog<'_> {
    /// Returns the oid that a `regproc` names.
    pub(crate) fn find_function(&self, parts: &[String]) -> Option<Oid> {
        let routine = |namespace: &str, name: &str| {
            let found = self.routines.iter().find(|(_, def)| {
                &*def.id.name == name
                    && self.schema.shown_name(def.id.namespace.as_str()) == namespace
            });
            found.map(|(oid, _)| *oid)
        };
        match parts {
            [name] => oid(name).or_else(|| routine(self.schema.current_name(), name)),
            [namespace, name] if namespace == "pg_catalog" => oid(name),
            [namespace, name] => routine(namespace, name),
            _ => None,
        }
    }

    pub(crate) fn function_name(&self, oid: Oid) -> Option<String> {
        match self.routines.get(&oid) {
            Some(def) if self.is_in_current_namespace(&def.id) => Some(def.id.name.to_string()),
            Some(def) => Some(def.id.to_string()),
            None => NAMES
                .get(usize::try_from(oid.checked_sub(FIRST_OID)?).ok()?)
                .cloned(),
        }
    }
}
