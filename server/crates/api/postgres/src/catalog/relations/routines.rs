//! Shows routines and triggers as rows and as definitions. Only administrators see their code, which can name hidden objects.

use kalam_link_core::DataType;
use kalam_link_core::quote::{literal, postgres_identifier};
use kalam_model::routine::{
    ArgumentMode, Language, ResultRow, ReturnType, RoutineKind, Security, ValueType,
};
use kalam_model::{RoutineDef, TableId, TriggerDef, TriggerEvent, TriggerTiming};

use super::build::{numbered_oid, numbers};
use super::definitions::Style;
use super::rows::{RowWriter, add_row};
use super::{Catalog, DATABASE, OWNER_OID, Oid};
use crate::catalog::value::Value;
use crate::catalog::{Result, identifiers, types};
use crate::protocol::Type;
use crate::protocol::types::{array_type, pg_type};

// The rows of `pg_language`.
const SQL_OID: Oid = 14;
const PLPGSQL_OID: Oid = 16_004;

pub(super) fn procedures(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, def) in &catalog.routines {
        let is_set = matches!(def.returns, ReturnType::Set(_));
        let mut all = Vec::from_iter(def.arguments.iter().map(|one| {
            let mode = match one.mode {
                ArgumentMode::In => "i",
                ArgumentMode::Out => "o",
                ArgumentMode::InOut => "b",
            };
            (
                one.name.as_deref().unwrap_or_default(),
                &one.value_type,
                mode,
            )
        }));
        if let ReturnType::Set(ResultRow::Columns(columns)) = &def.returns
            && !def.has_outputs()
        {
            all.extend(columns.iter().map(|(name, of)| (name.as_str(), of, "t")));
        }
        let has_modes = all.iter().any(|one| one.2 != "i");
        let type_oid = |of: &ValueType| Oid::from(type_of(of).oid());
        let grants = def.grantees.iter().map(|role| format!("{role}=X/dba"));
        let path = def
            .search_path
            .as_ref()
            .map(|one| catalog.schema.shown_name(one.as_str()));
        add_row! { writer;
            oid: *oid, proname: &*def.id.name, pronamespace: catalog.namespace_oid(def.id.namespace.as_str()),
            proowner: OWNER_OID, prolang: if def.language == Language::Sql { SQL_OID } else { PLPGSQL_OID },
            procost: 100, prorows: if is_set { 1_000 } else { 0 }, provolatile: "v", proparallel: "u",
            prokind: if def.kind == RoutineKind::Function { "f" } else { "p" },
            prosecdef: def.security == Security::Definer, proisstrict: def.is_strict,
            proretset: is_set, prorettype: result_type(def).oid(),
            pronargs: def.inputs().count(), pronargdefaults: def.arguments.iter().filter(|one| one.default.is_some()).count(),
            proargtypes: Value::vector(def.inputs().map(|one| type_oid(&one.value_type))),
            proallargtypes: has_modes.then(|| Value::array(all.iter().map(|one| type_oid(one.1)))),
            proargmodes: has_modes.then(|| Value::array(all.iter().map(|one| one.2))),
            proargnames: all.iter().any(|one| !one.0.is_empty()).then(|| Value::array(all.iter().map(|one| one.0))),
            prosrc: catalog.for_admin(def.body.as_str()).unwrap_or_default(),
            proconfig: path.and_then(|path| catalog.for_admin(Value::array([format!("search_path={path}")]))),
            proacl: (!def.grantees.is_empty()).then(|| Value::array(grants)),
        };
    }
    super::type_functions::procedures(writer)
}

pub(super) fn triggers(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (oid, (table, trigger)) in &catalog.triggers {
        // These are the bits of `pg_trigger.h`. The lowest means FOR EACH ROW.
        let timing = if trigger.timing == TriggerTiming::Before {
            3
        } else {
            1
        };
        let events = trigger.events.iter().map(|event| match event {
            TriggerEvent::Insert => 4,
            TriggerEvent::Delete => 8,
            TriggerEvent::Update => 16,
        });
        let function = catalog
            .routines
            .iter()
            .find(|(_, def)| def.id == trigger.function);
        add_row! { writer;
            oid: *oid, tgrelid: numbered_oid(table.number.0), tgname: trigger.name.as_str(),
            tgenabled: if trigger.is_disabled { "D" } else { "O" },
            tgfoid: function.map_or(0, |(oid, _)| *oid), tgtype: timing + events.sum::<i64>(), tgargs: "\\x",
            tgattr: Value::vector(numbers(table, &trigger.columns)), tgqual: catalog.trigger_condition(trigger),
        };
    }
    Ok(())
}

/// Builds `information_schema.triggers`, which has one row for each event of a trigger.
pub(super) fn trigger_events(catalog: &Catalog<'_>, writer: &mut RowWriter<'_, '_>) -> Result<()> {
    for (table, trigger) in catalog.triggers.values() {
        let namespace = catalog.schema.shown_name(table.id.namespace.as_str());
        for event in &trigger.events {
            let fired = table.triggers.iter().filter(|one| {
                one.name <= trigger.name
                    && one.timing == trigger.timing
                    && one.events.contains(event)
            });
            add_row! { writer;
                trigger_catalog: DATABASE, trigger_schema: namespace, trigger_name: trigger.name.as_str(),
                event_object_catalog: DATABASE, event_object_schema: namespace, event_object_table: &*table.id.name,
                event_manipulation: event.as_str(), action_order: fired.count(), action_orientation: "ROW",
                action_timing: trigger.timing.as_str(), action_condition: catalog.trigger_condition(trigger),
                action_statement: catalog.trigger_action(trigger),
            };
        }
    }
    Ok(())
}

/// Returns the declaration of each argument, and its default.
pub(crate) fn arguments(def: &RoutineDef) -> impl Iterator<Item = (String, Option<&str>)> {
    def.arguments.iter().map(move |one| {
        let has_mode = def.kind == RoutineKind::Procedure || !one.mode.is_in();
        let mode = has_mode.then(|| format!("{} ", one.mode.as_str()));
        (
            mode.unwrap_or_default() + &declaration(one.name.as_deref(), &one.value_type),
            one.default.as_deref(),
        )
    })
}

impl Catalog<'_> {
    pub(crate) fn is_in_current_namespace(&self, id: &TableId) -> bool {
        id.namespace == self.schema.current_namespace
    }

    /// Returns the routine that a `regprocedure` names.
    pub(crate) fn find_signature(&self, text: &str) -> Option<Oid> {
        let (name, list) = text.trim().strip_suffix(')')?.rsplit_once('(')?;
        let oid = self.find_function(&identifiers::split(name)?)?;
        let declared = self
            .routines
            .get(&oid)?
            .inputs()
            .map(|one| Some(type_of(&one.value_type)));
        declared
            .eq(list.trim().split_terminator(',').map(types::by_name))
            .then_some(oid)
    }

    pub(crate) fn signature(&self, oid: Oid) -> Option<String> {
        let declared = self
            .routines
            .get(&oid)?
            .inputs()
            .map(|one| types::name(&type_of(&one.value_type)));
        Some(format!(
            "{}({})",
            self.function_name(oid)?,
            Vec::from_iter(declared).join(",")
        ))
    }

    /// Returns the CREATE statement of a routine.
    pub(crate) fn routine_definition(&self, oid: Oid) -> Option<String> {
        let def = self.for_admin(self.routines.get(&oid)?)?;
        let [namespace, name] = [
            self.schema.shown_name(def.id.namespace.as_str()),
            &def.id.name,
        ]
        .map(postgres_identifier);
        let list = Vec::from_iter(arguments(def).map(|(text, default)| match default {
            Some(sql) => format!("{text} DEFAULT {sql}"),
            None => text,
        }));
        let mut lines = vec![format!(
            "CREATE OR REPLACE {} {namespace}.{name}({})",
            def.kind,
            list.join(", ")
        )];
        lines.extend(
            self.result_definition(oid)
                .map(|of| format!("RETURNS {of}")),
        );
        lines.push(format!("LANGUAGE {}", def.language));
        lines.extend(def.is_strict.then(|| "STRICT".to_owned()));
        lines.extend((def.security == Security::Definer).then(|| "SECURITY DEFINER".to_owned()));
        let path = def
            .search_path
            .as_ref()
            .map(|one| self.schema.shown_name(one.as_str()));
        lines.extend(path.map(|path| format!("SET search_path TO {}", literal(path))));
        let mut tag = format!("${}", def.kind).to_lowercase();
        while def.body.contains(&tag) {
            tag.push('x');
        }
        Some(format!(
            "{}\nAS {tag}${}{tag}$\n",
            lines.join("\n "),
            def.body
        ))
    }

    /// Returns the RETURNS clause of a function. A hidden table is shown as `record`.
    pub(crate) fn result_definition(&self, oid: Oid) -> Option<String> {
        let def = self
            .routines
            .get(&oid)
            .filter(|def| def.kind == RoutineKind::Function)?;
        let table = def.returned_table().and_then(|id| {
            self.shortest_name(self.find(&[id.namespace.to_string(), id.name.to_string()])?)
        });
        let name = table.unwrap_or_else(|| types::name(&result_type(def)));
        Some(match &def.returns {
            ReturnType::Set(ResultRow::Columns(columns)) if !def.has_outputs() => {
                let columns = columns.iter().map(|(name, of)| declaration(Some(name), of));
                format!("TABLE({})", Vec::from_iter(columns).join(", "))
            }
            ReturnType::Set(_) => format!("SETOF {name}"),
            _ => name,
        })
    }

    pub(crate) fn trigger_definition(&self, oid: Oid, style: Style) -> Option<String> {
        let (def, trigger) = self.triggers.get(&oid)?;
        let table = numbered_oid(def.number.0);
        let mut events = Vec::from_iter(trigger.events.iter().map(|one| one.as_str())).join(" OR ");
        if !trigger.columns.is_empty() {
            // UPDATE is the last event.
            events += &format!(
                " OF {}",
                self.column_list(table, &numbers(def, &trigger.columns))
            );
        }
        let condition = self.trigger_condition(trigger);
        let (table, condition) = match style {
            Style::Plain => (
                self.relations[&table].qualified_name(),
                condition.map(|sql| format!("WHEN ({sql})")),
            ),
            Style::Pretty => (
                self.shortest_name(table)?,
                condition.map(|sql| format!("WHEN {sql}")),
            ),
        };
        let (name, timing) = (postgres_identifier(&trigger.name), trigger.timing);
        let mut clauses = vec![format!(
            "CREATE TRIGGER {name} {timing} {events} ON {table} FOR EACH ROW"
        )];
        clauses.extend(condition.into_iter().chain(self.trigger_action(trigger)));
        Some(clauses.join(" "))
    }

    fn trigger_condition(&self, trigger: &TriggerDef) -> Option<String> {
        self.for_admin(format!("({})", trigger.condition.as_ref()?))
    }

    fn trigger_action(&self, trigger: &TriggerDef) -> Option<String> {
        let mut name = postgres_identifier(&trigger.function.name);
        if !self.is_in_current_namespace(&trigger.function) {
            let namespace = self.schema.shown_name(trigger.function.namespace.as_str());
            name = format!("{}.{name}", postgres_identifier(namespace));
        }
        self.for_admin(format!("EXECUTE FUNCTION {name}()"))
    }

    fn for_admin<T>(&self, code: T) -> Option<T> {
        self.schema.caller.role.is_admin().then_some(code)
    }
}

fn declaration(name: Option<&str>, value_type: &ValueType) -> String {
    let name = name.map(|name| postgres_identifier(name) + " ");
    name.unwrap_or_default() + &types::name(&type_of(value_type))
}

fn result_type(def: &RoutineDef) -> Type {
    match &def.returns {
        ReturnType::Void => Type::VOID,
        ReturnType::Trigger => Type::TRIGGER,
        ReturnType::One(ResultRow::Scalar(of)) | ReturnType::Set(ResultRow::Scalar(of)) => {
            type_of(of)
        }
        ReturnType::One(_) | ReturnType::Set(_) => Type::RECORD,
    }
}

fn type_of(value_type: &ValueType) -> Type {
    match value_type {
        ValueType::Fixed(data_type) => pg_type(*data_type),
        ValueType::Enum(_) => Type::TEXT,
        ValueType::Numeric => Type::NUMERIC,
        ValueType::Interval => Type::INTERVAL,
        ValueType::Vector => pg_type(DataType::Embedding(1)),
        ValueType::Array(element) => array_type(type_of(element)),
    }
}
