//! The objects of a [`Schema`] in PostgreSQL's data model. `build` creates them, and `rows` shows them as tables.

mod build;
mod column_types;
pub(crate) mod definitions;
mod extensions;
pub(crate) mod routines;
pub(crate) mod rows;
pub(crate) mod system_relations;
mod type_functions;
mod type_rows;

use std::collections::{BTreeMap, HashMap};

use kalam_link_core::quote::postgres_identifier;
use kalam_model::{
    Caller, ColumnDef, DeclaredIndex, ForeignKey, Identity, IndexMethod, RoutineDef, TableDef,
    TriggerDef,
};

use crate::catalog::{Schema, Table, View};
use crate::protocol::Type;
use system_relations::{PG_CATALOG, SystemRelation};

pub(crate) use crate::protocol::rewrite::DATABASE;

// `system_views.sql` uses these oids too.
pub(crate) const DATABASE_OID: Oid = 5;
/// The owner of every object. KalamDB's tables have no owner, and each administrator has an owner's permissions.
pub(crate) const OWNER_OID: Oid = 10;
const PG_CATALOG_OID: Oid = 11;

/// An object id, in the representation of a value.
pub(crate) type Oid = i64;

/// The objects that the caller may see. Every oid that an object refers to is a key of these maps.
pub(crate) struct Catalog<'a> {
    pub namespaces: BTreeMap<Oid, Namespace<'a>>,
    pub relations: BTreeMap<Oid, Relation<'a>>,
    pub routines: BTreeMap<Oid, &'a RoutineDef>,
    triggers: BTreeMap<Oid, (&'a TableDef, &'a TriggerDef)>,
    constraints: BTreeMap<Oid, Constraint<'a>>,
    /// The enum types and their array types.
    enums: BTreeMap<Oid, Type>,
    schema: &'a Schema,
    namespace_oids: HashMap<&'a str, Oid>,
    relation_oids: HashMap<(Oid, String), Oid>,
}

/// An entry of `pg_namespace`.
pub(crate) struct Namespace<'a> {
    pub name: &'a str,
    pub comment: Option<&'a str>,
}

/// An entry of `pg_class`.
pub(crate) struct Relation<'a> {
    pub kind: RelationKind<'a>,
    pub attributes: Vec<Attribute<'a>>,
    namespace: &'a str,
    name: String,
}

pub(crate) enum RelationKind<'a> {
    Table(&'a Table),
    View(&'a View),
    Index(Index),
    /// The counter of a serial column. Clients recognise such a column by its sequence.
    Sequence(&'a TableDef, &'a ColumnDef),
    System(&'static SystemRelation),
}

/// An entry of `pg_attribute`.
pub(crate) struct Attribute<'a> {
    pub name: &'a str,
    pub sequence: Option<Oid>,
    identity: Option<Identity>,
    pg_type: Type,
    modifier: i32,
    /// The definition, if the attribute is a column of a table.
    column: Option<&'a ColumnDef>,
}

/// An entry of `pg_index`.
pub(crate) struct Index {
    table: Oid,
    /// The attribute numbers in the table: those of the key columns, then those of the included columns. An expression has 0.
    columns: Vec<i64>,
    /// The sort direction of each key column.
    descending: Vec<bool>,
    method: IndexMethod,
    declared: Option<Box<DeclaredIndex>>,
    is_primary: bool,
    is_unique: bool,
    is_valid: bool,
}

/// An entry of `pg_constraint`.
struct Constraint<'a> {
    name: String,
    table: Oid,
    /// The attribute numbers in the table.
    columns: Vec<i64>,
    rule: Rule<'a>,
    is_valid: bool,
}

enum Rule<'a> {
    PrimaryKey {
        index: Oid,
    },
    Unique {
        index: Oid,
    },
    Check(&'a str),
    ForeignKey {
        key: &'a ForeignKey,
        parent: Oid,
        index: Oid,
        parent_columns: Vec<i64>,
        /// The columns of ON DELETE SET NULL, unless they are the whole key.
        set_null_columns: Option<Vec<i64>>,
    },
}

/// Returns the oid of the caller in `pg_roles`.
pub(crate) fn role_oid(caller: &Caller) -> Oid {
    const OTHER_ROLE_OID: Oid = 16_383;
    if caller.role.is_admin() {
        OWNER_OID
    } else {
        OTHER_ROLE_OID
    }
}

impl Catalog<'_> {
    pub(crate) fn namespace_oid(&self, name: &str) -> Option<Oid> {
        self.namespace_oids
            .get(self.schema.shown_name(name))
            .copied()
    }

    /// Finds a relation by its possibly qualified name.
    pub(crate) fn find(&self, parts: &[String]) -> Option<Oid> {
        let find_in = |namespace: &str, name: &String| {
            self.relation_oids
                .get(&(self.namespace_oid(namespace)?, name.clone()))
                .copied()
        };
        match parts {
            [name] => {
                find_in(PG_CATALOG, name).or_else(|| find_in(self.schema.current_name(), name))
            }
            [namespace, name] => find_in(namespace, name),
            [database, namespace, name] if database == DATABASE => find_in(namespace, name),
            _ => None,
        }
    }

    pub(crate) fn is_in_search_path(&self, relation: &Relation<'_>) -> bool {
        let is_shadowed = || {
            relation.name.starts_with("pg_")
                && system_relations::find(std::slice::from_ref(&relation.name)).is_some()
        };
        relation.namespace == PG_CATALOG
            || (relation.namespace == self.schema.current_name() && !is_shadowed())
    }

    /// Returns the quoted name of a relation, which is qualified only if necessary.
    pub(crate) fn shortest_name(&self, oid: Oid) -> Option<String> {
        let relation = self.relations.get(&oid)?;
        Some(if self.is_in_search_path(relation) {
            postgres_identifier(&relation.name)
        } else {
            relation.qualified_name()
        })
    }
}

impl<'a> Relation<'a> {
    pub(crate) fn has_name_of(&self, other: &Self) -> bool {
        self.name == other.name && self.namespace == other.namespace
    }

    pub(crate) fn qualified_name(&self) -> String {
        format!(
            "{}.{}",
            postgres_identifier(self.namespace),
            postgres_identifier(&self.name)
        )
    }

    /// Returns an attribute by its number, which starts at 1.
    pub(crate) fn attribute(&self, number: i64) -> Option<&Attribute<'a>> {
        self.attributes
            .get(usize::try_from(number).ok()?.checked_sub(1)?)
    }

    /// Returns the comment on an attribute, or on the relation if `number` is 0.
    pub(crate) fn comment(&self, number: i64) -> Option<&'a str> {
        match self.kind {
            RelationKind::Table(table) if number == 0 => table.def.comment.as_deref(),
            _ => self.attribute(number)?.column?.comment.as_deref(),
        }
    }
}
