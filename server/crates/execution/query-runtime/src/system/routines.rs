//! The tables of `information_schema` that describe routines and triggers. Only administrators see their code.

use kalam_link_core::{DataType, Value};
use kalam_model::TableId;
use kalam_model::routine::{ResultRow, ReturnType, RoutineKind, Security};

use super::context::SystemContext;
use super::information_schema::CATALOG;
use super::{INFORMATION_SCHEMA, Rows, SystemTable, count, optional_text, text};

pub(super) const ROUTINES: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "routines",
    columns: &[
        ("specific_catalog", DataType::Text),
        ("specific_schema", DataType::Text),
        ("specific_name", DataType::Text),
        ("routine_catalog", DataType::Text),
        ("routine_schema", DataType::Text),
        ("routine_name", DataType::Text),
        ("routine_type", DataType::Text),
        ("data_type", DataType::Text),
        ("returns_set", DataType::Text),
        ("external_language", DataType::Text),
        ("security_type", DataType::Text),
        ("is_null_call", DataType::Text),
        ("routine_definition", DataType::Text),
    ],
    rows: Rows::All(|context| Ok(routines(context))),
};

pub(super) const PARAMETERS: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "parameters",
    columns: &[
        ("specific_catalog", DataType::Text),
        ("specific_schema", DataType::Text),
        ("specific_name", DataType::Text),
        ("ordinal_position", DataType::BigInt),
        ("parameter_mode", DataType::Text),
        ("parameter_name", DataType::Text),
        ("data_type", DataType::Text),
        ("parameter_default", DataType::Text),
    ],
    rows: Rows::All(|context| Ok(parameters(context))),
};

pub(super) const TRIGGERS: SystemTable = SystemTable {
    namespace: INFORMATION_SCHEMA,
    name: "triggers",
    columns: &[
        ("trigger_catalog", DataType::Text),
        ("trigger_schema", DataType::Text),
        ("trigger_name", DataType::Text),
        ("event_manipulation", DataType::Text),
        ("event_object_catalog", DataType::Text),
        ("event_object_schema", DataType::Text),
        ("event_object_table", DataType::Text),
        ("action_order", DataType::BigInt),
        ("action_condition", DataType::Text),
        ("action_statement", DataType::Text),
        ("action_orientation", DataType::Text),
        ("action_timing", DataType::Text),
    ],
    rows: Rows::All(|context| Ok(triggers(context))),
};

fn routines(context: &SystemContext<'_>) -> Vec<Vec<Value>> {
    let yes_or_no = |is_true| text(if is_true { "YES" } else { "NO" });
    let mut rows = Vec::new();
    for def in context
        .catalog
        .routines()
        .filter(|def| context.caller.may_call(def))
    {
        let data_type = match &def.returns {
            _ if def.kind == RoutineKind::Procedure => Value::Null,
            ReturnType::Void => text("VOID"),
            ReturnType::Trigger => text("TRIGGER"),
            ReturnType::One(ResultRow::Scalar(result))
            | ReturnType::Set(ResultRow::Scalar(result)) => text(result.to_string()),
            ReturnType::One(_) | ReturnType::Set(_) => text("RECORD"),
        };
        let rest = vec![
            text(def.kind.as_str()),
            data_type,
            yes_or_no(matches!(def.returns, ReturnType::Set(_))),
            text(def.language.as_str().to_ascii_uppercase()),
            text(match def.security {
                Security::Invoker => "INVOKER",
                Security::Definer => "DEFINER",
            }),
            yes_or_no(def.is_strict),
            optional_text(context.caller.role.is_admin().then_some(&def.body)),
        ];
        rows.push([qualified(&def.id), qualified(&def.id), rest].concat());
    }
    rows
}

fn parameters(context: &SystemContext<'_>) -> Vec<Vec<Value>> {
    let mut rows = Vec::new();
    for def in context
        .catalog
        .routines()
        .filter(|def| context.caller.may_call(def))
    {
        let mut position = 0;
        let mut add =
            |mode: &str, name: Option<&String>, data_type: String, default: Option<&String>| {
                position += 1;
                let rest = vec![
                    count(position),
                    text(mode),
                    optional_text(name),
                    text(data_type),
                    optional_text(default),
                ];
                rows.push([qualified(&def.id), rest].concat());
            };
        for one in &def.arguments {
            add(
                one.mode.as_str(),
                one.name.as_ref(),
                one.value_type.to_string(),
                one.default.as_ref(),
            );
        }
        if let ReturnType::Set(ResultRow::Columns(columns)) = &def.returns
            && !def.has_outputs()
        {
            for (name, value_type) in columns {
                add("OUT", Some(name), value_type.to_string(), None);
            }
        }
        let table = def
            .returned_table()
            .and_then(|id| context.catalog.table(id));
        for column in table.iter().flat_map(|table| table.def.visible_columns()) {
            add(
                "OUT",
                Some(&column.name),
                column.data_type.to_string(),
                None,
            );
        }
    }
    rows
}

fn triggers(context: &SystemContext<'_>) -> Vec<Vec<Value>> {
    let code = |sql: Option<String>| optional_text(sql.filter(|_| context.caller.role.is_admin()));
    let mut rows = Vec::new();
    for def in context
        .catalog
        .tables()
        .map(|table| &table.def)
        .filter(|def| context.caller.can_see(def))
    {
        for (at, trigger) in def.triggers.iter().enumerate() {
            for event in &trigger.events {
                let fired = def.triggers[..=at]
                    .iter()
                    .filter(|other| other.timing == trigger.timing && other.events.contains(event));
                let name = [
                    CATALOG,
                    def.id.namespace.as_str(),
                    &trigger.name,
                    event.as_str(),
                ];
                let action = vec![
                    count(fired.count()),
                    code(trigger.condition.clone()),
                    code(Some(format!("EXECUTE FUNCTION {}()", trigger.function))),
                    text("ROW"),
                    text(trigger.timing.as_str()),
                ];
                rows.push([name.map(text).to_vec(), qualified(&def.id), action].concat());
            }
        }
    }
    rows
}

fn qualified(id: &TableId) -> Vec<Value> {
    vec![text(CATALOG), text(id.namespace.as_str()), text(&*id.name)]
}
