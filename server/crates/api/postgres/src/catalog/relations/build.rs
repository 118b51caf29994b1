//! Creates the catalog's objects and assigns their oids, which are the same on every node.

use std::collections::{BTreeMap, HashMap};

use kalam_model::{ColumnDef, EnumType};
use kalam_model::{
    ColumnId, ColumnType, ConstraintRule, ConstraintState, DeclaredKey, IndexDef, IndexMethod,
    IndexOrigin, IndexState, OnDelete, TableDef,
};
use twox_hash::XxHash64;

use super::system_relations::{self, INFORMATION_SCHEMA, PG_CATALOG};
use super::{
    Attribute, Catalog, Constraint, Index, Namespace, Oid, PG_CATALOG_OID, Relation, RelationKind,
    Rule,
};
use crate::catalog::{Schema, Table};
use crate::protocol::Type;
use crate::protocol::types::NO_MODIFIER;

const NUMBERED_OID_MIN: Oid = 16_384;
/// Hashed oids stay below 2^31, because some clients read an oid as a signed integer.
const HASHED_OID_MIN: Oid = 1 << 30;

impl<'a> Catalog<'a> {
    pub(crate) fn new(schema: &'a Schema) -> Self {
        let mut catalog = Self {
            schema,
            namespaces: BTreeMap::new(),
            relations: BTreeMap::new(),
            routines: BTreeMap::new(),
            triggers: BTreeMap::new(),
            enums: BTreeMap::new(),
            constraints: BTreeMap::new(),
            namespace_oids: HashMap::new(),
            relation_oids: HashMap::new(),
        };
        for namespace in &schema.namespaces {
            catalog.add_namespace(
                schema.shown_name(namespace.name.as_str()),
                namespace.description.as_deref(),
            );
        }
        for def in schema.namespaces.iter().flat_map(|one| &one.enums) {
            catalog.add_enum(def);
        }
        if schema
            .tables
            .iter()
            .flat_map(|table| &table.def.columns)
            .any(ColumnDef::is_citext)
        {
            catalog.add_enum(&EnumType::citext());
        }
        for system in system_relations::ALL.iter() {
            let attributes = system
                .columns
                .iter()
                .map(|one| Attribute::new(&one.name, one.pg_type.clone(), one.modifier));
            catalog.add_relation(
                system.oid,
                system.namespace,
                system.name,
                RelationKind::System(system),
                attributes.collect(),
            );
        }
        for view in &schema.views {
            let (id, columns) = (&view.def.id, view.columns.iter());
            let attributes = Vec::from_iter(columns.map(|field| {
                let of = ColumnType {
                    declared: field.declared.clone(),
                    ..field.data_type.into()
                };
                catalog.attribute(&field.name, &of)
            }));
            let oid = catalog.hashed_oid(&format!("view {id}"));
            catalog.add_relation(
                oid,
                id.namespace.as_str(),
                &id.name,
                RelationKind::View(view),
                attributes,
            );
        }
        for table in &schema.tables {
            catalog.add_table(table);
        }
        for table in &schema.tables {
            catalog.add_primary_key(&table.def);
            // PostgreSQL creates no index for a foreign key, so a migration tool would try to drop such an index.
            for index in table.indexes.iter().filter(|index| {
                !matches!(
                    index.origin,
                    IndexOrigin::ForeignKey | IndexOrigin::OwnerColumn
                )
            }) {
                catalog.add_secondary_index(&table.def, index);
            }
            catalog.add_checks_and_foreign_keys(&table.def);
        }
        catalog.add_routines_and_triggers();
        catalog
    }

    /// Returns an unused oid for an object that has no number.
    pub(super) fn hashed_oid(&self, identity: &str) -> Oid {
        let mut offset = (XxHash64::oneshot(0, identity.as_bytes()) >> 34) as Oid;
        loop {
            let oid = HASHED_OID_MIN + offset % HASHED_OID_MIN;
            if !(self.relations.contains_key(&oid)
                || self.constraints.contains_key(&oid)
                || self.routines.contains_key(&oid)
                || self.triggers.contains_key(&oid)
                || self.enums.contains_key(&oid)
                || self.namespaces.contains_key(&oid))
            {
                return oid;
            }
            offset += 1;
        }
    }

    fn add_namespace(&mut self, name: &'a str, comment: Option<&'a str>) -> Oid {
        let oid = match (self.namespace_oids.get(name), name) {
            (Some(oid), _) => return *oid,
            (_, PG_CATALOG) => PG_CATALOG_OID,
            (_, "public") => 2_200,
            (_, INFORMATION_SCHEMA) => 13_000,
            _ => self.hashed_oid(name),
        };
        self.namespace_oids.insert(name, oid);
        self.namespaces.insert(oid, Namespace { name, comment });
        oid
    }

    fn add_relation(
        &mut self,
        oid: Oid,
        namespace: &'a str,
        name: &str,
        kind: RelationKind<'a>,
        attributes: Vec<Attribute<'a>>,
    ) {
        let (namespace, name) = (self.schema.shown_name(namespace), name.to_owned());
        let key = (self.add_namespace(namespace, None), name.clone());
        // Unlike in PostgreSQL, an index or sequence can have the name of a table. The table takes precedence.
        if matches!(kind, RelationKind::Table(_)) || !self.relation_oids.contains_key(&key) {
            self.relation_oids.insert(key, oid);
        }
        self.relations.insert(
            oid,
            Relation {
                kind,
                attributes,
                namespace,
                name,
            },
        );
    }

    fn add_table(&mut self, table: &'a Table) {
        let (id, oid) = (&table.def.id, numbered_oid(table.def.number.0));
        let mut attributes = Vec::new();
        for column in table.def.visible_columns() {
            let sequence = column
                .is_serial()
                .then(|| self.hashed_oid(&format!("sequence {oid} {}", column.id.0)));
            if let Some(sequence) = sequence {
                self.add_relation(
                    sequence,
                    id.namespace.as_str(),
                    &table.def.sequence(column).name,
                    RelationKind::Sequence(&table.def, column),
                    Vec::new(),
                );
            }
            attributes.push(Attribute {
                sequence,
                column: Some(column),
                // PostgreSQL's tools expect every identity to have a sequence.
                identity: sequence.and(table.def.identity(column)),
                ..self.attribute(&column.name, &column.column_type())
            });
        }
        self.add_relation(
            oid,
            id.namespace.as_str(),
            &id.name,
            RelationKind::Table(table),
            attributes,
        );
    }

    fn add_primary_key(&mut self, def: &'a TableDef) {
        if def.declared_key().is_empty() {
            return;
        }
        let (table, name, columns) = (
            numbered_oid(def.number.0),
            def.primary_key_name(),
            numbers(def, &def.primary_key),
        );
        let oid = primary_key_oid(table);
        let index = Index {
            table,
            columns: columns.clone(),
            descending: vec![false; columns.len()],
            method: IndexMethod::BTree,
            declared: None,
            is_primary: true,
            is_unique: true,
            is_valid: true,
        };
        self.add_index(def, oid, &name, index, &[]);
        self.add_constraint(Constraint {
            name,
            table,
            columns,
            rule: Rule::PrimaryKey { index: oid },
            is_valid: true,
        });
    }

    fn add_secondary_index(&mut self, def: &'a TableDef, index: &'a IndexDef) {
        let (table, oid) = (numbered_oid(def.number.0), numbered_oid(index.number.0));
        let (mut ids, descending): (Vec<_>, _) = index
            .columns
            .iter()
            .map(|one| (one.id, one.is_descending))
            .unzip();
        ids.extend(&index.included);
        let (columns, is_valid) = (numbers(def, &ids), index.state != IndexState::Building);
        if index.origin == IndexOrigin::UniqueConstraint {
            self.add_constraint(Constraint {
                name: index.name.clone(),
                table,
                columns: columns.clone(),
                rule: Rule::Unique { index: oid },
                is_valid,
            });
        }
        let mut entry = Index {
            table,
            columns,
            descending,
            method: index.method,
            declared: kalam_sql::declared_index(index, def).map(Box::new),
            is_primary: false,
            is_unique: index.is_unique,
            is_valid,
        };
        if let Some(declared) = &entry.declared {
            let number = |key: &DeclaredKey| {
                let position = def
                    .column_index(&key.name)
                    .filter(|_| key.expression.is_none());
                position.map_or(0, |position| position as i64 + 1)
            };
            entry
                .columns
                .splice(..index.columns.len(), declared.keys.iter().map(number));
            entry.descending = declared.keys.iter().map(|key| key.is_descending).collect();
        }
        let keys = index
            .declared
            .as_ref()
            .map_or(&[][..], |declared| &declared.keys);
        self.add_index(def, oid, &index.name, entry, keys);
    }

    fn add_index(
        &mut self,
        def: &'a TableDef,
        oid: Oid,
        name: &str,
        index: Index,
        keys: &'a [DeclaredKey],
    ) {
        let attribute = |(position, number): (usize, &i64)| match number {
            0 => Attribute::new(&keys[position].name, Type::TEXT, NO_MODIFIER),
            _ => {
                let column = &def.columns[*number as usize - 1];
                self.attribute(&column.name, &column.column_type())
            }
        };
        let attributes = index.columns.iter().enumerate().map(attribute).collect();
        self.add_relation(
            oid,
            def.id.namespace.as_str(),
            name,
            RelationKind::Index(index),
            attributes,
        );
    }

    fn add_checks_and_foreign_keys(&mut self, def: &'a TableDef) {
        for constraint in &def.constraints {
            let rule = match &constraint.rule {
                ConstraintRule::PrimaryKey => continue,
                ConstraintRule::Check { sql, .. } => Rule::Check(sql),
                ConstraintRule::ForeignKey(key) => {
                    let parent = numbered_oid(key.parent.0);
                    // A foreign key to a hidden table is left out, because clients cannot handle one without a parent.
                    let Some(RelationKind::Table(table)) =
                        self.relations.get(&parent).map(|one| &one.kind)
                    else {
                        continue;
                    };
                    let set_null_columns = match &key.on_delete {
                        OnDelete::SetNull(ids) if *ids != key.columns => Some(numbers(def, ids)),
                        _ => None,
                    };
                    Rule::ForeignKey {
                        key,
                        parent,
                        parent_columns: numbers(&table.def, key.referenced(&table.def)),
                        index: table
                            .indexes
                            .iter()
                            .find(|index| key.relies_on(index))
                            .map_or_else(
                                || primary_key_oid(parent),
                                |index| numbered_oid(index.number.0),
                            ),
                        set_null_columns,
                    }
                }
            };
            self.add_constraint(Constraint {
                name: constraint.name.clone(),
                table: numbered_oid(def.number.0),
                columns: numbers(def, constraint.rule.columns()),
                rule,
                is_valid: constraint.state == ConstraintState::Valid,
            });
        }
    }

    fn add_routines_and_triggers(&mut self) {
        let schema = self.schema;
        for def in &schema.routines {
            self.add_namespace(schema.shown_name(def.id.namespace.as_str()), None);
            let oid = self.hashed_oid(&format!("routine {}", def.id));
            self.routines.insert(oid, def);
        }
        for def in schema.tables.iter().map(|table| &*table.def) {
            for trigger in &def.triggers {
                let oid = self.hashed_oid(&format!("trigger {} {}", def.number.0, trigger.name));
                self.triggers.insert(oid, (def, trigger));
            }
        }
    }

    fn add_constraint(&mut self, constraint: Constraint<'a>) {
        let oid = self.hashed_oid(&format!(
            "constraint {} {}",
            constraint.table, constraint.name
        ));
        self.constraints.insert(oid, constraint);
    }
}

impl<'a> Attribute<'a> {
    pub(super) fn new(name: &'a str, pg_type: Type, modifier: i32) -> Self {
        Self {
            name,
            pg_type,
            modifier,
            sequence: None,
            identity: None,
            column: None,
        }
    }
}

/// Returns the oid of the index that stands for a table's primary key.
pub(super) fn primary_key_oid(table: Oid) -> Oid {
    table + 1
}

/// Returns the oid of a table or secondary index, which is even.
pub(super) fn numbered_oid(number: u32) -> Oid {
    NUMBERED_OID_MIN + 2 * Oid::from(number)
}

pub(super) fn numbers(def: &TableDef, ids: &[ColumnId]) -> Vec<i64> {
    let positions = ids.iter().filter_map(|id| def.position_of(*id));
    positions.map(|position| position as i64 + 1).collect()
}
