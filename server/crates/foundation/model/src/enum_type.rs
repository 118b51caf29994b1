//! Enum types. A namespace's record has the definitions, and each column of such a type has a copy, so that a table's
//! expressions compile without the catalog.
//!
//! `citext` is also a string with its own order. It is therefore represented as a built-in enum type that accepts any label.

use std::sync::Arc;

use kalam_link_core::DataType;
use serde::{Deserialize, Serialize};

use crate::declared_type::{DeclaredType, Field};
use crate::object_name::{Namespace, TableId};
use crate::table::{ColumnDef, NamespaceDef};

/// A namespace in which no other type can be created.
const CITEXT_NAMESPACE: &str = "_builtin";

/// An enum type, with its labels in sort order.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EnumType {
    pub id: TableId,
    pub labels: Vec<String>,
}

impl EnumType {
    pub const LABELS_MAX: usize = 1_000;
    /// The separator of the [encoded](Self::encode) form, which no name or label contains.
    pub const SEPARATOR: char = '\u{1f}';

    /// The name of the case-insensitive string type.
    pub const CITEXT: &str = "citext";

    #[must_use]
    pub fn citext() -> Arc<Self> {
        Self::decode(&format!(
            "{CITEXT_NAMESPACE}{}{}",
            Self::SEPARATOR,
            Self::CITEXT
        ))
        .expect("the names are valid")
    }

    #[must_use]
    pub fn is_citext(&self) -> bool {
        self.id.namespace.as_str() == CITEXT_NAMESPACE
    }

    /// Returns the namespace, the name and the labels as one string, which an expression can hold as a constant.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = self.id.namespace.to_string();
        for part in std::iter::once(&*self.id.name).chain(self.labels.iter().map(String::as_str)) {
            text.push(Self::SEPARATOR);
            text.push_str(part);
        }
        text
    }

    #[must_use]
    pub fn decode(text: &str) -> Option<Arc<Self>> {
        let mut parts = text.split(Self::SEPARATOR);
        let (namespace, name) = (parts.next()?, parts.next()?);
        let id = TableId::new(Namespace::new(namespace).ok()?, name).ok()?;
        let labels = parts.map(str::to_owned).collect();
        Some(Arc::new(Self { id, labels }))
    }
}

impl DeclaredType {
    /// Returns the enum type of a value, or of the elements of an array.
    #[must_use]
    pub fn enum_type(&self) -> Option<&Arc<EnumType>> {
        match self {
            Self::Enum(own) => Some(own),
            _ => self.element()?.declared.as_ref()?.enum_type(),
        }
    }

    pub fn enum_type_mut(&mut self) -> Option<&mut Arc<EnumType>> {
        match self {
            Self::Enum(own) => Some(own),
            Self::Array(element) => Arc::make_mut(element).declared.as_mut()?.enum_type_mut(),
            _ => None,
        }
    }
}

impl ColumnDef {
    #[must_use]
    pub fn is_citext(&self) -> bool {
        self.enum_type().is_some_and(|own| own.is_citext())
    }

    /// Returns the enum type of the column, or of its elements.
    #[must_use]
    pub fn enum_type(&self) -> Option<&Arc<EnumType>> {
        self.declared.as_ref()?.enum_type()
    }
}

impl NamespaceDef {
    /// Adds, replaces or removes an enum type.
    pub fn set_enum(&mut self, id: &TableId, new: Option<Arc<EnumType>>) {
        self.enums.retain(|own| own.id != *id);
        self.enums.extend(new);
        self.enums.sort_by(|a, b| a.id.cmp(&b.id));
    }
}

impl Field {
    /// Gives a computed TEXT column the enum type of its expression, if that has one.
    pub fn set_enum_type(&mut self, of: Option<&Arc<EnumType>>) {
        if let (Some(of), DataType::Text) = (of, self.data_type) {
            self.declared = Some(DeclaredType::Enum(Arc::clone(of)));
        }
    }

    /// Returns the enum type of the result column, or of its elements.
    #[must_use]
    pub fn enum_type(&self) -> Option<&Arc<EnumType>> {
        self.declared.as_ref()?.enum_type()
    }
}
