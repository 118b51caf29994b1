//! Looks up enum types, and checks the copies that columns have of them.

use std::sync::Arc;

use kalam_model::{ColumnDef, EnumType, Namespace, TableDef, TableId};
use kalam_sql::enum_names::{qualify, unknown_type};

use super::Catalog;

impl Catalog {
    pub fn enums(&self) -> impl Iterator<Item = &Arc<EnumType>> {
        self.namespaces().flat_map(|namespace| &namespace.enums)
    }

    /// Returns whether a query can have a value of an enum type or of citext.
    #[must_use]
    pub fn uses_enums(&self) -> bool {
        let has_column = || {
            self.tables()
                .flat_map(|table| &table.def.columns)
                .any(ColumnDef::is_citext)
        };
        self.namespaces().any(|own| {
            !own.enums.is_empty() || own.extensions.iter().any(|name| name == EnumType::CITEXT)
        }) || *self.has_citext_column.get_or_init(has_column)
    }

    #[must_use]
    pub fn enum_type(&self, id: &TableId) -> Option<&Arc<EnumType>> {
        self.namespace(&id.namespace)?
            .enums
            .iter()
            .find(|own| own.id == *id)
    }

    /// Resolves a [written name](kalam_sql::enum_names::written_name) in a namespace.
    pub fn resolve_enum(
        &self,
        name: &TableId,
        namespace: &Namespace,
    ) -> Result<Arc<EnumType>, kalam_sql::Error> {
        self.enum_type(&qualify(name, namespace))
            .cloned()
            .or_else(|| (*name.name == *EnumType::CITEXT).then(EnumType::citext))
            .ok_or_else(|| unknown_type(name))
    }

    /// Returns whether each enum column of a table has the current definition of its type.
    pub(crate) fn has_enums_of(&self, table: &TableDef) -> bool {
        let mut copies = table.columns.iter().filter_map(ColumnDef::enum_type);
        copies.all(|copy| copy.is_citext() || self.enum_type(&copy.id) == Some(copy))
    }
}
