//! Looks up enum types, and checks the copies that columns have of them.

use std::sync::Arc;

use kalam_model::{ColumnDef, EnumType, Namespace, TableDef, TableId};
use kalam_sql::enum_names::{qualify, unknown_type};

use super::Catalog;

impl Catalog {
    pub fn enums(&self) -> impl Iterator<Item = &Arc<EnumType>> {
        self.namespaces().flat_map(|namespace| &namespace.enums)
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
            .ok_or_else(|| unknown_type(name))
    }

    /// Returns whether each enum column of a table has the current definition of its type.
    pub(crate) fn has_enums_of(&self, table: &TableDef) -> bool {
        let mut copies = table.columns.iter().filter_map(ColumnDef::enum_type);
        copies.all(|copy| self.enum_type(&copy.id) == Some(copy))
    }
}
