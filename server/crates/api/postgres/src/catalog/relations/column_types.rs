//! The declared types of columns, and the enum types, which only the catalog has.

use kalam_link_core::quote::postgres_identifier;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::{ColumnType, DeclaredType, EnumType, TypeSynonym};

use super::rows::{RowWriter, add_row};
use super::{Attribute, Catalog, Oid};
use crate::catalog::types::{self, HEADER_BYTES};
use crate::catalog::{Result, identifiers};
use crate::protocol::types::{NO_MODIFIER, column_type, modifier};
use crate::protocol::{Kind, Type};

pub(super) fn enum_labels(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, pg_type) in &catalog.enums {
        let Kind::Enum(labels) = pg_type.kind() else {
            continue;
        };
        for (index, label) in labels.iter().enumerate() {
            add_row! { writer;
                oid: catalog.hashed_oid(&format!("label {oid} {label}")), enumtypid: *oid,
                enumsortorder: index + 1, enumlabel: label.as_str(),
            };
        }
    }
    Ok(())
}

impl<'a> Catalog<'a> {
    /// Returns the SQL name of a type, which is qualified only if necessary.
    pub(crate) fn format_type(&self, oid: Oid, modifier: i64) -> Option<String> {
        let Some(own) = self.enums.get(&oid) else {
            return Some(types::format(&types::by_oid(oid)?, modifier));
        };
        let name = postgres_identifier(own.name());
        Some(match types::element(own) {
            Some(element) => self.format_type(element.oid().into(), modifier)? + "[]",
            None if self.is_type_visible(oid)? => name,
            None => format!("{}.{name}", postgres_identifier(own.schema())),
        })
    }

    pub(crate) fn is_type_visible(&self, oid: Oid) -> Option<bool> {
        match self.enums.get(&oid) {
            Some(own) => Some(own.schema() == self.schema.current_name()),
            None => types::by_oid(oid).map(|_| true),
        }
    }

    /// Returns the enum type, or the array of one, that a `regtype` names.
    pub(crate) fn find_enum(&self, text: &str) -> Option<Type> {
        let found = match identifiers::split(text.trim_end_matches("[]"))?.as_slice() {
            [name] => self.enum_named(self.schema.current_name(), name),
            [namespace, name] => self.enum_named(namespace, name),
            _ => None,
        };
        if text.ends_with("[]") {
            self.array_of(&found?)
        } else {
            found
        }
    }

    pub(super) fn array_of(&self, element: &Type) -> Option<Type> {
        let mut own = self.enums.values();
        match element.kind() {
            Kind::Enum(_) => own
                .find(|one| types::element(one) == Some(element))
                .cloned(),
            _ => types::array_of(element).ok(),
        }
    }

    pub(super) fn add_enum(&mut self, def: &EnumType) {
        let namespace = self.schema.shown_name(namespace_of(def));
        let mut kind = if def.is_citext() {
            Kind::Simple
        } else {
            Kind::Enum(def.labels.clone())
        };
        for name in [def.id.name.to_string(), format!("_{}", def.id.name)] {
            let oid = self.hashed_oid(&format!("type {namespace}.{name}"));
            let pg_type = Type::new(name, oid as u32, kind, namespace.to_owned());
            kind = Kind::Array(pg_type.clone());
            self.enums.insert(oid, pg_type);
        }
    }

    pub(super) fn attribute(&self, name: &'a str, of: &ColumnType) -> Attribute<'a> {
        let stored = column_type(of.data_type, of.declared.as_ref());
        let (pg_type, modifier) = match (&of.declared, of.max_chars) {
            (Some(DeclaredType::Array(element)), _) => {
                let element = self.attribute(name, element);
                (
                    self.array_of(&element.pg_type).unwrap_or(stored),
                    element.modifier,
                )
            }
            // An enum in a hidden namespace is shown as text.
            (Some(DeclaredType::Enum(def)), _) => (
                self.enum_named(namespace_of(def), &def.id.name)
                    .unwrap_or(stored),
                NO_MODIFIER,
            ),
            (Some(DeclaredType::Precision(digits)), _) => (stored, i32::from(*digits)),
            (Some(DeclaredType::WideDecimal { precision, scale }), _) => (
                stored,
                (i32::from(*precision) << 16 | i32::from(*scale)) + HEADER_BYTES,
            ),
            (Some(DeclaredType::Synonym(TypeSynonym::Varchar)), _) => (Type::VARCHAR, NO_MODIFIER),
            (Some(DeclaredType::Synonym(TypeSynonym::Tsvector)), _) => {
                (Type::TS_VECTOR, NO_MODIFIER)
            }
            (Some(DeclaredType::Synonym(TypeSynonym::Numeric)), _) => (stored, NO_MODIFIER),
            (Some(DeclaredType::Char | DeclaredType::Synonym(TypeSynonym::Char)), Some(max)) => {
                (Type::BPCHAR, HEADER_BYTES.saturating_add_unsigned(max))
            }
            (_, Some(max)) => (Type::VARCHAR, HEADER_BYTES.saturating_add_unsigned(max)),
            _ => (stored, modifier(of.data_type)),
        };
        Attribute::new(name, pg_type, modifier)
    }

    fn enum_named(&self, namespace: &str, name: &str) -> Option<Type> {
        let namespace = self.schema.shown_name(namespace);
        let mut scalars = self
            .enums
            .values()
            .filter(|one| types::element(one).is_none());
        scalars
            .find(|one| one.name() == name && one.schema() == namespace)
            .cloned()
    }
}

fn namespace_of(def: &EnumType) -> &str {
    if def.is_citext() {
        DEFAULT_NAMESPACE
    } else {
        def.id.namespace.as_str()
    }
}
