//! Lists functions and procedures for `\df`.

use kalam_link::core::quote;
use kalam_link::{DataType, Field, Json, json};

use super::Shell;
use super::describe_tables::{Detail, no_match, write_text};
use crate::catalog::name_pattern::{NamePattern, matches};
use crate::catalog::routines::{Parameter, Routine, read};
use crate::catalog::{names, real_namespace};
use crate::error::Error;
use crate::output::Rows;
use crate::script_parser::{qualified_name, substitute};

/// Lists the routines that match a pattern, or prints their definitions.
pub async fn list(shell: &mut Shell, text: Option<&str>, detail: Detail) -> Result<(), Error> {
    let text = substitute(text.unwrap_or("*"), &shell.variables)?;
    let pattern = NamePattern::parse(&text);
    let namespace = pattern.namespace.as_deref().unwrap_or("*");
    let namespace = shell
        .wait_for(real_namespace(&shell.client, namespace))
        .await?;
    let mut found = shell.wait_for(read(&shell.client)).await?;
    found.retain(|one| matches(&namespace, &one.namespace) && matches(&pattern.name, &one.name));
    if found.is_empty() && !pattern.has_wildcard() {
        return Err(no_match(&text));
    }
    if detail == Detail::Summary {
        let titles = [
            "namespace",
            "name",
            "type",
            "arguments",
            "returns",
            "security",
        ]
        .into_iter()
        .enumerate();
        let schema = titles.map(|(index, name)| Field {
            name: name.to_owned(),
            data_type: DataType::Text,
            index,
            flags: Vec::new(),
            element_type: None,
        });
        return shell.write_rows(Rows {
            schema: &Vec::from_iter(schema),
            rows: &Vec::from_iter(found.iter().map(summary)),
        });
    }
    for one in found {
        let sql = format!(
            "SHOW CREATE {} {}",
            one.kind,
            qualified_name(&one.namespace, &one.name)
        );
        let statements = names(&shell.query(&sql).await?, 0);
        write_text(shell, &(statements.join("\n") + "\n"))?;
    }
    Ok(())
}

fn summary(routine: &Routine) -> Vec<Json> {
    let returns = match (routine.returns.as_str(), routine.returns_set) {
        ("RECORD", true) => format!("TABLE ({})", declarations(&routine.columns)),
        ("RECORD", false) => format!("ROW ({})", declarations(&routine.columns)),
        (scalar, true) => format!("SETOF {scalar}"),
        (other, false) => other.to_owned(),
    };
    let arguments = declarations(&routine.arguments);
    [
        &routine.namespace,
        &routine.name,
        &routine.kind,
        &arguments,
        &returns,
        &routine.security,
    ]
    .map(|text| json!(text))
    .into()
}

fn declarations(parameters: &[Parameter]) -> String {
    let declaration = |one: &Parameter| {
        let mut text = one.kind.clone();
        if !one.name.is_empty() {
            text = format!("{} {text}", quote::if_needed(&one.name));
        }
        if !one.default.is_empty() {
            text += &format!(" DEFAULT {}", one.default);
        }
        text
    };
    Vec::from_iter(parameters.iter().map(declaration)).join(", ")
}
