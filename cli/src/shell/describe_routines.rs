//! Reads the signatures of functions and procedures, for `\df` and `kalam gen`.

use kalam_link::core::quote;
use kalam_link::{Client, DataType, Field, Json, json};

use super::describe_queries::real_namespace;
use super::describe_tables::{Detail, cell, no_match, write_text};
use super::name_pattern::{NamePattern, matches};
use super::{Shell, names};
use crate::error::Error;
use crate::output::Rows;
use crate::script_parser::{qualified_name, substitute};

/// A routine, as described by `information_schema`.
pub struct Routine {
    pub namespace: String,
    pub name: String,
    /// A SQL type, `VOID`, `TRIGGER` or `RECORD`. It is empty for a procedure.
    pub returns: String,
    pub returns_set: bool,
    pub arguments: Vec<Parameter>,
    /// The columns of a `RECORD`.
    pub columns: Vec<Parameter>,
    kind: String,
    security: String,
}

/// An argument or a result column. A missing name or default is empty.
pub struct Parameter {
    pub name: String,
    pub kind: String,
    pub default: String,
}

/// Returns the routines that the caller may call, ordered by namespace and name.
pub async fn read(client: &Client) -> Result<Vec<Routine>, kalam_link::Error> {
    let sql = "SELECT routine_schema, routine_name, r.data_type, returns_set, routine_type, security_type, \
            parameter_mode, parameter_name, p.data_type AS parameter_type, parameter_default \
        FROM information_schema.routines r \
        LEFT JOIN information_schema.parameters p USING (specific_schema, specific_name) \
        ORDER BY routine_schema, routine_name, ordinal_position";
    let results = match client.query(sql, &[]).await {
        // The server is older than routines.
        Err(error) if error.code() == Some("TABLE_NOT_FOUND") => return Ok(Vec::new()),
        response => response?.results,
    };
    let rows = Vec::from_iter(results.into_iter().filter_map(|one| one.rows).flatten());
    Ok(rows
        .chunk_by(|a, b| a.get(..2) == b.get(..2))
        .map(Routine::from_rows)
        .collect())
}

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
        });
        return shell.write_rows(Rows {
            schema: &Vec::from_iter(schema),
            rows: &Vec::from_iter(found.iter().map(Routine::summary)),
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

impl Routine {
    fn from_rows(rows: &[Vec<Json>]) -> Self {
        let text = |index| cell(&rows[0], index).to_owned();
        let parameters = |mode: &str| {
            let rows = rows
                .iter()
                .filter(|row| [mode, "INOUT"].contains(&cell(row, 6)));
            Vec::from_iter(rows.map(|row| {
                let [name, kind, default] = [7, 8, 9].map(|index| cell(row, index).to_owned());
                Parameter {
                    name,
                    kind,
                    default,
                }
            }))
        };
        Self {
            namespace: text(0),
            name: text(1),
            returns: text(2),
            returns_set: text(3) == "YES",
            kind: text(4),
            security: text(5),
            arguments: parameters("IN"),
            columns: parameters("OUT"),
        }
    }

    fn summary(&self) -> Vec<Json> {
        let returns = match (self.returns.as_str(), self.returns_set) {
            ("RECORD", true) => format!("TABLE ({})", declarations(&self.columns)),
            ("RECORD", false) => format!("ROW ({})", declarations(&self.columns)),
            (scalar, true) => format!("SETOF {scalar}"),
            (other, false) => other.to_owned(),
        };
        let arguments = declarations(&self.arguments);
        [
            &self.namespace,
            &self.name,
            &self.kind,
            &arguments,
            &returns,
            &self.security,
        ]
        .map(|text| json!(text))
        .into()
    }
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
