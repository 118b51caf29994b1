//! The statements that recreate a routine with its grants, and the triggers of a table.

use kalam_engine::Catalog;
use kalam_model::routine::{ResultRow, ReturnType, RoutineArgument, RoutineKind, Security};
use kalam_model::{RoutineDef, TableDef, TableId, TriggerDef, TriggerEvent};

use kalam_sql::sql_text::{identifier, qualified};

use crate::statements::routines::missing_relation;

/// `exists` returns whether a table or a view exists when the statements run.
pub(super) fn statements(
    catalog: &Catalog,
    def: &RoutineDef,
    exists: impl Fn(&TableId) -> bool,
) -> Vec<String> {
    let name = format!("{} {}", def.kind, qualified(&def.id));
    let clauses = [
        Some(format!(
            "CREATE {name}({})",
            list(def.arguments.iter().map(argument))
        )),
        (def.kind == RoutineKind::Function).then(|| format!("RETURNS {}", return_type(def))),
        Some(format!("LANGUAGE {}", def.language)),
        missing_relation(catalog, def, exists).map(|_| "NOT VALID".to_owned()),
        (def.security == Security::Definer).then(|| "SECURITY DEFINER".to_owned()),
        def.is_strict.then(|| "STRICT".to_owned()),
        def.search_path
            .as_ref()
            .map(|name| format!("SET search_path = {}", identifier(name.as_str()))),
    ];
    let header = Vec::from_iter(clauses.into_iter().flatten()).join("\n  ");
    let mut statements = vec![format!("{header}\nAS {}", dollar_quoted(&def.body))];
    statements.extend(
        def.grantees
            .iter()
            .map(|role| format!("GRANT EXECUTE ON {name} TO {role}")),
    );
    statements
}

pub(super) fn trigger(table: &TableDef, trigger: &TriggerDef) -> Vec<String> {
    let columns = trigger.columns.iter().filter_map(|id| table.column(*id));
    let columns = list(columns.map(|column| identifier(&column.name)));
    let events = trigger.events.iter().map(|event| match event {
        TriggerEvent::Update if !columns.is_empty() => format!("UPDATE OF {columns}"),
        _ => event.to_string(),
    });
    let condition = trigger
        .condition
        .as_ref()
        .map(|sql| format!(" WHEN ({sql})"));
    let (name, target) = (identifier(&trigger.name), qualified(&table.id));
    let mut statements = vec![format!(
        "CREATE TRIGGER {name} {} {} ON {target}\n  FOR EACH ROW{} EXECUTE FUNCTION {}()",
        trigger.timing,
        Vec::from_iter(events).join(" OR "),
        condition.unwrap_or_default(),
        qualified(&trigger.function)
    )];
    if trigger.is_disabled {
        statements.push(format!("ALTER TABLE {target} DISABLE TRIGGER {name}"));
    }
    statements
}

fn argument(argument: &RoutineArgument) -> String {
    let name = argument.name.as_deref().map(|name| match name {
        "out" | "inout" => format!("\"{name}\" "),
        _ => identifier(name) + " ",
    });
    let default = argument
        .default
        .as_ref()
        .map(|sql| format!(" DEFAULT {sql}"));
    let mode = (!argument.mode.is_in()).then(|| format!("{} ", argument.mode.as_str()));
    format!(
        "{}{}{}{}",
        mode.unwrap_or_default(),
        name.unwrap_or_default(),
        argument.value_type,
        default.unwrap_or_default()
    )
}

fn return_type(def: &RoutineDef) -> String {
    let (prefix, row) = match &def.returns {
        ReturnType::Void => return "void".to_owned(),
        ReturnType::Trigger => return "trigger".to_owned(),
        ReturnType::One(row) => ("", row),
        ReturnType::Set(row) => ("SETOF ", row),
    };
    match row {
        ResultRow::Scalar(value_type) => format!("{prefix}{value_type}"),
        ResultRow::Table(id) => format!("{prefix}{}", qualified(id)),
        ResultRow::Columns(_) if def.has_outputs() => format!("{prefix}record"),
        ResultRow::Columns(columns) => {
            let columns = columns
                .iter()
                .map(|(name, value_type)| format!("{} {value_type}", identifier(name)));
            format!("TABLE ({})", list(columns))
        }
    }
}

fn dollar_quoted(body: &str) -> String {
    // The end of the body must not form the tag together with the first `$` of the closing tag.
    let (mut tag, content) = ("$$".to_owned(), format!("{body}$"));
    while content.contains(&tag) {
        tag.insert(1, '_');
    }
    format!("{tag}{body}{tag}")
}

fn list(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}
