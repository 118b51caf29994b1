//! Builds the rows of the catalog relations. A relation for a feature that KalamDB lacks is empty.

use std::collections::HashSet;
use std::rc::Rc;

use kalam_model::ColumnDef;
use kalam_model::Deferral;
use kalam_model::{Action, Condition, ConstraintKind, Identity, OnDelete, PolicyCommand, Role};

use super::system_relations::SystemRelation;
use super::{
    Attribute, Catalog, OWNER_OID, Oid, RelationKind, Rule, extensions, role_oid, routines,
    type_rows,
};
use crate::catalog::execute::Execution;
use crate::catalog::value::{Row, Value};
use crate::catalog::{Result, compile, types};
use crate::protocol::Type;
use crate::protocol::types::pg_type;

const PG_CLASS_OID: Oid = 1_259;
const PG_NAMESPACE_OID: Oid = 2_615;

/// Collects the rows of one relation from named values.
pub(super) struct RowWriter<'w, 'a> {
    run: &'w mut Execution<'a>,
    relation: &'static SystemRelation,
    /// The values of the columns that a row omits: NULL if the column allows it, or else zero, false or empty.
    defaults: Vec<Value>,
    /// The positions of the named columns. Rows with equally many columns name the same ones in the same order.
    positions: Vec<usize>,
    rows: Vec<Row>,
}

macro_rules! add_row {
    ($writer:ident; $($column:ident: $value:expr),+ $(,)?) => {
        $writer.add(&[$(stringify!($column)),+], &[$($crate::catalog::value::Value::from($value)),+])?
    };
}
pub(super) use add_row;

pub(crate) fn build(
    run: &mut Execution<'_>,
    relation: &'static SystemRelation,
) -> Result<Vec<Row>> {
    let defaults = relation
        .columns
        .iter()
        .zip(&relation.not_null)
        .map(|(column, is_not_null)| match &column.pg_type {
            _ if !is_not_null => Value::Null,
            &Type::BOOL => false.into(),
            other if types::is_number(other) => 0.into(),
            _ => "".into(),
        });
    let catalog = Rc::clone(run.catalog());
    let mut writer = RowWriter {
        run,
        relation,
        defaults: defaults.collect(),
        positions: Vec::new(),
        rows: Vec::new(),
    };
    let fill = match relation.name {
        "pg_attrdef" => column_defaults,
        "pg_attribute" => attributes,
        "pg_class" => classes,
        "pg_constraint" => constraints,
        "pg_depend" => dependencies,
        "pg_description" => descriptions,
        "pg_extension" => extensions::fill,
        "pg_enum" => super::column_types::enum_labels,
        "pg_index" => indexes,
        "pg_namespace" => namespaces,
        "pg_opclass" => extensions::operator_classes,
        "pg_policy" => policies,
        "pg_proc" => routines::procedures,
        "pg_range" => type_rows::ranges,
        "pg_roles" => roles,
        "pg_sequence" => sequences,
        "pg_settings" => settings,
        "pg_trigger" => routines::triggers,
        "pg_type" => type_rows::fill,
        "triggers" => routines::trigger_events,
        _ => view_rows,
    };
    fill(&catalog, &mut writer)?;
    Ok(writer.rows)
}

impl RowWriter<'_, '_> {
    pub(crate) fn add(&mut self, names: &[&str], values: &[Value]) -> Result<()> {
        if self.positions.len() != names.len() {
            let position = |name: &&str| {
                self.relation
                    .columns
                    .iter()
                    .position(|column| column.name == *name)
            };
            self.positions = names
                .iter()
                .map(position)
                .collect::<Option<_>>()
                .expect("a row names columns of its relation");
        }
        let mut row = self.defaults.clone();
        for (position, value) in self.positions.iter().zip(values) {
            row[*position] = value.clone();
        }
        self.rows.push(self.run.new_row(row)?);
        Ok(())
    }
}

fn view_rows(_: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    let Some(query) = writer.relation.query else {
        return Ok(());
    };
    let statement = compile::statement(query, Vec::new())?;
    let names = Vec::from_iter(
        statement
            .plan
            .columns
            .iter()
            .map(|column| column.name.as_str()),
    );
    let rows = writer.run.statement(&statement)?;
    rows.iter().try_for_each(|row| writer.add(&names, row))
}

fn namespaces(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, namespace) in &catalog.namespaces {
        add_row! { writer; oid: *oid, nspname: namespace.name, nspowner: OWNER_OID };
    }
    Ok(())
}

fn classes(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    // psql lists foreign keys only for tables that have triggers, because triggers enforce them in PostgreSQL.
    let mut with_triggers = HashSet::new();
    for constraint in catalog.constraints.values() {
        if let Rule::ForeignKey { parent, .. } = constraint.rule {
            with_triggers.extend([constraint.table, parent]);
        }
    }
    for (oid, relation) in &catalog.relations {
        // The access methods are the oids of `pg_am`.
        let (relkind, access_method, table) = match &relation.kind {
            RelationKind::Table(table) => ("r", 2, Some(&table.def)),
            RelationKind::View(_) => ("v", 0, None),
            RelationKind::Sequence(..) => ("S", 0, None),
            RelationKind::System(system) => (system.relkind, 0, None),
            RelationKind::Index(index) => ("i", index.method_oid(), None),
        };
        let settings = match &relation.kind {
            RelationKind::Index(index) => {
                index.declared.as_ref().map(|declared| &declared.settings)
            }
            _ => None,
        };
        let settings = settings
            .filter(|list| !list.is_empty())
            .map(|list| Value::array(list.iter().map(|(name, value)| format!("{name}={value}"))));
        let constraints = table.iter().flat_map(|table| &table.constraints);
        add_row! { writer;
            oid: *oid, relname: relation.name.as_str(), relnamespace: catalog.namespace_oid(relation.namespace),
            relowner: OWNER_OID, relam: access_method, relkind: relkind, relnatts: relation.attributes.len(),
            reltuples: if relkind == "i" { 0 } else { -1 }, relpersistence: "p", relispopulated: true,
            relhasindex: matches!(&relation.kind, RelationKind::Table(table) if !table.def.declared_key().is_empty() || !table.indexes.is_empty()),
            relchecks: constraints.filter(|one| one.rule.kind() == ConstraintKind::Check).count(),
            relhasrules: relkind == "v", reloptions: settings,
            relhastriggers: with_triggers.contains(oid) || table.is_some_and(|table| !table.triggers.is_empty()),
            relrowsecurity: table.is_some_and(|table| table.policies.is_some()),
            // There are no row types, but Prisma reads only the columns of relations that have one.
            reltype: if matches!(relkind, "r" | "v") { *oid } else { 0 },
            relreplident: if table.is_some() { "d" } else { "n" },
        };
    }
    Ok(())
}

/// Returns each attribute with the oid of its relation and its number.
fn each_attribute<'c, 'a>(
    catalog: &'c Catalog<'a>,
) -> impl Iterator<Item = (Oid, i64, &'c Attribute<'a>)> {
    catalog.relations.iter().flat_map(|(oid, relation)| {
        (1..)
            .zip(&relation.attributes)
            .map(|(number, attribute)| (*oid, number, attribute))
    })
}

fn attributes(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, number, attribute) in each_attribute(catalog) {
        let layout = type_rows::Layout::of(&attribute.pg_type);
        add_row! { writer;
            attrelid: oid, attnum: number, attname: attribute.name, atttypid: attribute.pg_type.oid(),
            atttypmod: attribute.modifier, attstattarget: -1, attcacheoff: -1, attislocal: true,
            attlen: layout.length, attbyval: layout.is_by_value, attalign: layout.alignment,
            attstorage: layout.storage, attcollation: layout.collation,
            attnotnull: attribute.column.is_some_and(|column| !column.nullable),
            atthasdef: attribute.identity.is_none() && attribute.column.is_some_and(|column| column.default.is_some()),
            attidentity: attribute.identity.map_or("", |kind| if kind == Identity::Always { "a" } else { "d" }),
            attgenerated: attribute.column.and_then(ColumnDef::generation).map_or("", |_| "s"),
            attndims: i64::from(attribute.column.is_some_and(|column| column.element().is_some())),
        };
    }
    Ok(())
}

fn column_defaults(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (table, number, attribute) in each_attribute(catalog) {
        if let Some(sql) = catalog.default_definition(attribute) {
            let oid = catalog.hashed_oid(&format!("default {table} {number}"));
            add_row! { writer; oid: oid, adrelid: table, adnum: number, adbin: sql };
        }
    }
    Ok(())
}

fn sequences(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, relation) in &catalog.relations {
        if let RelationKind::Sequence(table, column) = relation.kind {
            add_row! { writer;
                seqrelid: *oid, seqtypid: pg_type(column.data_type).oid(), seqincrement: 1, seqmin: 1, seqcache: 1,
                seqstart: table.sequence(column).start.cast_signed(), seqmax: column.serial_max().map(u64::cast_signed),
            };
        }
    }
    Ok(())
}

/// Lists only the dependencies of sequences on their columns.
fn dependencies(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (table, number, attribute) in each_attribute(catalog) {
        if let Some(sequence) = attribute.sequence {
            add_row! { writer;
                classid: PG_CLASS_OID, objid: sequence, deptype: if attribute.identity.is_some() { "i" } else { "a" },
                refclassid: PG_CLASS_OID, refobjid: table, refobjsubid: number,
            };
        }
    }
    Ok(())
}

fn descriptions(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    let of_namespaces = catalog
        .namespaces
        .iter()
        .map(|(oid, one)| (PG_NAMESPACE_OID, *oid, 0, one.comment));
    let of_relations = catalog.relations.iter().flat_map(|(oid, one)| {
        (0..=one.attributes.len() as i64)
            .map(|number| (PG_CLASS_OID, *oid, number, one.comment(number)))
    });
    for (class, oid, number, comment) in of_namespaces
        .chain(of_relations)
        .chain([extensions::PLPGSQL_COMMENT])
    {
        if comment.is_some() {
            add_row! { writer; classoid: class, objoid: oid, objsubid: number, description: comment };
        }
    }
    Ok(())
}

fn indexes(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, relation) in &catalog.relations {
        let RelationKind::Index(index) = &relation.kind else {
            continue;
        };
        let count = index.descending.len();
        let attributes = relation.attributes[..count].iter();
        let declared = index.declared.as_ref();
        let classes = (0..count).map(|position| declared?.keys[position].operator_class.as_deref());
        let expressions =
            Vec::from_iter((1..=count as i64).filter_map(|number| index.expression(number)));
        let options = index
            .descending
            .iter()
            .enumerate()
            .map(|(position, is_descending)| {
                let nulls_first =
                    declared.map_or(*is_descending, |one| one.keys[position].nulls_first);
                i64::from(*is_descending) + 2 * i64::from(nulls_first)
            });
        add_row! { writer;
            indexrelid: *oid, indrelid: index.table, indnatts: index.columns.len(), indnkeyatts: count,
            indisunique: index.is_unique, indisprimary: index.is_primary, indisvalid: index.is_valid,
            indimmediate: true, indisready: true, indislive: true,
            indkey: Value::vector(index.columns.clone()),
            indclass: Value::vector(classes.zip(&relation.attributes).map(|(name, key)| catalog.operator_class_oid(name, &key.pg_type))),
            indcollation: Value::vector(attributes.map(|one| type_rows::Layout::of(&one.pg_type).collation)),
            indoption: Value::vector(options), indpred: declared.and_then(|one| one.predicate.clone()),
            indexprs: (!expressions.is_empty()).then(|| expressions.join(", ")),
        };
    }
    Ok(())
}

fn constraints(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, constraint) in &catalog.constraints {
        let (contype, index, check) = match constraint.rule {
            Rule::PrimaryKey { index } => ("p", index, None),
            Rule::Unique { index } => ("u", index, None),
            Rule::Check(sql) => ("c", 0, Some(format!("({sql})"))),
            Rule::ForeignKey { index, .. } => ("f", index, None),
        };
        let (parent, parent_columns, set_null_columns, [on_update, on_delete, match_type]) =
            match &constraint.rule {
                Rule::ForeignKey {
                    key,
                    parent,
                    parent_columns,
                    set_null_columns,
                    ..
                } => {
                    let code = |action: &OnDelete| match action {
                        OnDelete::NoAction => "a",
                        OnDelete::Restrict => "r",
                        OnDelete::Cascade => "c",
                        OnDelete::SetNull(_) => "n",
                    };
                    (
                        *parent,
                        Some(parent_columns.clone()),
                        set_null_columns.clone(),
                        [
                            key.on_update.as_ref().map_or("a", code),
                            code(&key.on_delete),
                            "s",
                        ],
                    )
                }
                _ => (0, None, None, [" "; 3]),
            };
        let deferral = match &constraint.rule {
            Rule::ForeignKey { key, .. } => key.deferral,
            _ => None,
        };
        add_row! { writer;
            oid: *oid, conname: constraint.name.as_str(), contype: contype, convalidated: constraint.is_valid,
            connamespace: catalog.namespace_oid(catalog.relations[&constraint.table].namespace),
            conrelid: constraint.table, conindid: index, conkey: Value::array(constraint.columns.clone()),
            conislocal: true, connoinherit: check.is_none(), conbin: check,
            condeferrable: deferral.is_some(), condeferred: deferral == Some(Deferral::InitiallyDeferred),
            confrelid: parent, confupdtype: on_update, confdeltype: on_delete, confmatchtype: match_type,
            confkey: parent_columns.map(Value::array), confdelsetcols: set_null_columns.map(Value::array),
        };
    }
    Ok(())
}

fn policies(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    // A condition can name a hidden table.
    if !catalog.schema.caller.may(Action::ChangeTable) {
        return Ok(());
    }
    let sql =
        |condition: &Option<Condition>| condition.as_ref().map(|one| format!("({})", one.sql));
    for (oid, relation) in &catalog.relations {
        let RelationKind::Table(table) = relation.kind else {
            continue;
        };
        for policy in table.def.each_policy() {
            let command = match policy.command {
                PolicyCommand::All => "*",
                PolicyCommand::Select => "r",
                PolicyCommand::Insert => "a",
                PolicyCommand::Update => "w",
                PolicyCommand::Delete => "d",
            };
            add_row! { writer;
                oid: catalog.hashed_oid(&format!("policy {oid} {}", policy.name)), polname: policy.name.as_str(),
                polrelid: *oid, polcmd: command, polpermissive: !policy.is_restrictive, polroles: Value::array([0]),
                polqual: sql(&policy.using), polwithcheck: sql(&policy.check),
            };
        }
    }
    Ok(())
}

fn roles(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    let caller = &catalog.schema.caller;
    add_row! { writer;
        oid: role_oid(caller), rolname: caller.user.as_str(), rolsuper: caller.role.is_admin(), rolinherit: true,
        rolcreaterole: caller.role.is_admin(), rolcreatedb: false, rolcanlogin: true, rolreplication: false,
        rolconnlimit: -1, rolpassword: "********", rolbypassrls: caller.role >= Role::Service,
    };
    Ok(())
}

fn settings(_: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (name, value) in writer.run.session.settings() {
        add_row! { writer; name: name, setting: value };
    }
    Ok(())
}
