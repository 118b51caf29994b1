//! Builds `pg_type`: PostgreSQL's built-in types, `vector` and the enums.

use super::rows::{RowWriter, add_row};
use super::{Catalog, OWNER_OID, Oid, type_functions};
use crate::catalog::{Result, types};
use crate::protocol::{Kind, Type};

/// The properties of a type that `pg_attribute` repeats. They are exact for the types that a column can have.
pub(super) struct Layout {
    pub length: i16,
    pub is_by_value: bool,
    pub alignment: &'static str,
    pub storage: &'static str,
    /// An oid of `pg_collation`, or 0.
    pub collation: Oid,
}

impl Layout {
    pub(crate) fn of(pg_type: &Type) -> Self {
        let length = match pg_type.kind() {
            Kind::Enum(_) => 4,
            _ => crate::protocol::types::length(pg_type),
        };
        Self {
            length,
            is_by_value: (1..=8).contains(&length),
            alignment: match length {
                2 => "s",
                4 | -1 => "i",
                8 => "d",
                _ => "c",
            },
            storage: match *pg_type {
                Type::NUMERIC => "m",
                _ if length < 0 => "x",
                _ => "p",
            },
            collation: match *types::element(pg_type).unwrap_or(pg_type) {
                Type::TEXT | Type::VARCHAR | Type::BPCHAR => 100,
                Type::NAME => 950,
                _ => 0,
            },
        }
    }
}

pub(super) fn fill(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for pg_type in types::ALL.iter().chain(catalog.enums.values()) {
        let (layout, (typtype, category)) = (Layout::of(pg_type), classify(pg_type));
        let prefix = type_functions::prefix(pg_type);
        let function = |end: &str| type_functions::oid(&format!("{prefix}{end}"));
        add_row! { writer;
            oid: pg_type.oid(), typname: pg_type.name(), typnamespace: catalog.type_namespace(pg_type), typowner: OWNER_OID,
            typtype: typtype, typcategory: category, typisdefined: true, typdelim: ",", typtypmod: -1,
            typlen: layout.length, typbyval: layout.is_by_value, typalign: layout.alignment,
            typstorage: layout.storage, typcollation: layout.collation,
            typelem: types::element(pg_type).map_or(0, Type::oid),
            typarray: catalog.array_of(pg_type).map_or(0, |array| array.oid()),
            typinput: function("in"), typoutput: function("out"), typreceive: function("recv"), typsend: function("send"),
        };
    }
    Ok(())
}

pub(super) fn ranges(_: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for range in types::ALL.iter() {
        if let Kind::Range(subtype) = range.kind() {
            let multirange = types::by_name(&range.name().replace("range", "multirange"));
            add_row! { writer;
                rngtypid: range.oid(), rngsubtype: subtype.oid(), rngmultitypid: multirange.map(|one| one.oid()),
            };
        }
    }
    Ok(())
}

/// Returns `typtype` and `typcategory`.
fn classify(pg_type: &Type) -> (&'static str, &'static str) {
    match (pg_type.kind(), pg_type.clone()) {
        (Kind::Pseudo, _) | (_, Type::UNKNOWN) => ("p", "P"),
        (Kind::Range(_), _) => ("r", "R"),
        (Kind::Multirange(_), _) => ("m", "R"),
        (Kind::Enum(_), _) => ("e", "E"),
        (Kind::Array(_), _) => ("b", "A"),
        (_, Type::BOOL) => ("b", "B"),
        (_, Type::DATE | Type::TIME | Type::TIMETZ | Type::TIMESTAMP | Type::TIMESTAMPTZ) => {
            ("b", "D")
        }
        (_, Type::INTERVAL) => ("b", "T"),
        _ if types::is_number(pg_type) => ("b", "N"),
        _ if types::is_string(pg_type) => ("b", "S"),
        _ => ("b", "U"),
    }
}
