//! Builds `pg_extension` and `pg_opclass`.

use kalam_sql::parse::extension::{EXTENSIONS, PLPGSQL};

use super::rows::{RowWriter, add_row};
use super::{Catalog, OWNER_OID, Oid, PG_CATALOG_OID};
use crate::catalog::{Result, types};
use crate::protocol::{Kind, Type};

/// The catalog, the oid, the column and the text of PostgreSQL's comment on its first extension.
pub(super) const PLPGSQL_COMMENT: (Oid, Oid, i64, Option<&str>) = (
    3_079,
    EXTENSION_OID_MIN,
    0,
    Some("PL/pgSQL procedural language"),
);
const EXTENSION_OID_MIN: Oid = 16_020;

/// The oid of a type's default operator class is this much above the type's.
const DEFAULT_CLASS_OFFSET: Oid = 20_000;

/// The oid, the method and the name of the other operator classes that clients tell apart.
const OPERATOR_CLASSES: [(Oid, Oid, &str); 6] = [
    (10_056, 403, "text_pattern_ops"),
    (10_057, 403, "varchar_pattern_ops"),
    (10_091, 2_742, "jsonb_path_ops"),
    (16_033, 16_011, "vector_l2_ops"),
    (16_034, 16_011, "vector_ip_ops"),
    (16_035, 16_011, "vector_cosine_ops"),
];

impl Catalog<'_> {
    /// Returns the namespace of a type. Clients look for `vector` where they have created its extension.
    pub(super) fn type_namespace(&self, pg_type: &Type) -> Option<Oid> {
        match pg_type.name() {
            "vector" | "_vector" => self.extension_namespace("vector").or(Some(PG_CATALOG_OID)),
            _ => self.namespace_oid(pg_type.schema()),
        }
    }

    pub(super) fn operator_class_oid(&self, name: Option<&str>, key: &Type) -> Oid {
        let class_type = match key.kind() {
            Kind::Enum(_) => Type::ANYENUM,
            Kind::Array(_) => Type::ANYARRAY,
            _ if *key == Type::VARCHAR => Type::TEXT,
            _ => key.clone(),
        };
        let found = name.and_then(|name| self.operator_classes().find(|class| class.2 == name));
        found.map_or(
            DEFAULT_CLASS_OFFSET + Oid::from(class_type.oid()),
            |class| class.0,
        )
    }

    fn operator_classes(&self) -> impl Iterator<Item = (Oid, Oid, &'static str)> {
        let has_vector = self.extension_namespace("vector").is_some();
        OPERATOR_CLASSES
            .into_iter()
            .filter(move |class| has_vector || !class.2.starts_with("vector"))
    }

    /// Returns the namespace of an extension, if it was created.
    fn extension_namespace(&self, name: &str) -> Option<Oid> {
        let mut namespaces = self.schema.namespaces.iter();
        let home = namespaces.find(|def| def.extensions.iter().any(|own| own == name))?;
        self.namespace_oid(home.name.as_str())
    }
}

pub(super) fn fill(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, (name, version, _)) in (EXTENSION_OID_MIN..).zip(EXTENSIONS) {
        let built_in = (name == PLPGSQL).then_some(PG_CATALOG_OID);
        if let Some(namespace) = catalog.extension_namespace(name).or(built_in) {
            add_row! { writer; oid: oid, extname: name, extversion: version, extowner: OWNER_OID, extnamespace: namespace };
        }
    }
    Ok(())
}

pub(super) fn operator_classes(
    catalog: &Catalog<'_>,
    writer: &mut RowWriter<'_, '_>,
) -> Result<()> {
    let scalars = types::ALL
        .iter()
        .filter(|one| types::element(one).is_none());
    let defaults = scalars.map(|one| {
        (
            DEFAULT_CLASS_OFFSET + Oid::from(one.oid()),
            403,
            format!("{}_ops", one.name().trim_start_matches("any")),
        )
    });
    for (oid, method, name) in defaults.chain(
        catalog
            .operator_classes()
            .map(|(oid, method, name)| (oid, method, name.to_owned())),
    ) {
        add_row! { writer;
            oid: oid, opcmethod: method, opcname: name, opcnamespace: PG_CATALOG_OID, opcowner: OWNER_OID,
            opcdefault: oid > DEFAULT_CLASS_OFFSET,
        };
    }
    Ok(())
}
