//! The definitions from which the catalog's rows are built.

use std::sync::Arc;

use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::{
    Caller, Field, IndexDef, Namespace, NamespaceDef, RoutineDef, TableDef, UserId, ViewDef,
};

/// The objects that one caller may see. Every other object behaves like a missing one.
pub(crate) struct Schema {
    /// The value of `current_user`.
    pub caller: Caller,
    pub session_user: UserId,
    pub namespaces: Vec<NamespaceDef>,
    pub current_namespace: Namespace,
    /// True if the namespace `default` is shown as `public`.
    pub default_is_public: bool,
    pub tables: Vec<Table>,
    pub views: Vec<View>,
    pub routines: Vec<Arc<RoutineDef>>,
}

/// A table with its secondary indexes.
pub(crate) struct Table {
    pub def: Arc<TableDef>,
    pub indexes: Vec<IndexDef>,
}

/// A view with the columns of its planned query.
pub(crate) struct View {
    pub def: Arc<ViewDef>,
    pub columns: Vec<Field>,
}

impl Schema {
    /// Returns the name that the catalog shows for a namespace.
    pub(crate) fn shown_name<'n>(&self, namespace: &'n str) -> &'n str {
        if self.default_is_public && namespace == DEFAULT_NAMESPACE {
            "public"
        } else {
            namespace
        }
    }

    pub(crate) fn current_name(&self) -> &str {
        self.shown_name(self.current_namespace.as_str())
    }
}
