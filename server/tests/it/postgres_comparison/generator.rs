//! Generates tables and statements from the data files.
//!
//! A line of a template file is an expression, or a query that starts with SELECT or WITH. `${a;b}` stands for one
//! template per alternative, so that every run covers each of them. `$name` is a random choice from `values.toml`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use serde::Deserialize;

use super::data_file;
use crate::text_generator::SeededRng;

/// The number of different values in the column `slot`.
const SLOTS: usize = 24;

/// On average, one of this many values is NULL.
const NULL_PERIOD: u64 = 8;

/// The name of a domain's column.
static COLUMN: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\b[a-z]{3,}_[ab]\b").unwrap());

/// The contents of `values.toml`, which describes each field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Generator {
    pub direct_rows_max: usize,
    tables: BTreeMap<String, usize>,
    setup: Vec<String>,
    forms: Vec<String>,
    domains: BTreeMap<String, Domain>,
    fragments: BTreeMap<String, Vec<String>>,
}

/// A column type with its sample values.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Domain {
    r#type: String,
    #[serde(default)]
    bare: bool,
    values: Vec<String>,
}

/// Separates a statement that hides its value from the query that returns it.
pub const VALUE_QUERY_SEPARATOR: &str = "\0";

/// Returns all templates, with their alternatives expanded.
pub fn templates() -> Vec<String> {
    let files = ["functions.txt", "operators.txt", "queries.txt"].map(data_file);
    let lines = files.iter().flat_map(|file| file.lines());
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .flat_map(alternatives)
        .collect()
}

impl Generator {
    pub fn load() -> Self {
        toml::from_str(&data_file("values.toml")).unwrap()
    }

    /// Returns the statements that create and fill the tables.
    pub fn setup(&self, rng: &mut SeededRng) -> Vec<String> {
        let (columns, mut statements) = (self.columns(), Vec::new());
        for (table, rows) in &self.tables {
            let rows = Vec::from_iter((1..=*rows).map(|id| self.row(id, rng)));
            statements.push(format!("CREATE TABLE {table} ({columns})"));
            statements.push(format!("INSERT INTO {table} VALUES {}", rows.join(", ")));
        }
        [statements, self.setup.clone()].concat()
    }

    /// Returns a statement, which may create objects whose names end with `client`.
    pub fn statement(&self, template: &str, client: usize, rng: &mut SeededRng) -> String {
        if template.starts_with("SELECT ") || template.starts_with("WITH ") {
            return self.fill(template, Operands::Any, rng);
        }
        let form = pick(&self.forms, rng).replace(" => ", VALUE_QUERY_SEPARATOR);
        let operands = if form.contains("$id") {
            Operands::Any
        } else {
            Operands::Constants
        };
        let expression = self.fill(template, operands, rng);
        let qualified = COLUMN.replace_all(&expression, "r.$0");
        form.replace("$id", &self.choice("id", operands, rng))
            .replace("$client", &client.to_string())
            .replace("$columns", &self.columns())
            .replace("$qualified", &qualified)
            .replace("$expression", &expression)
    }

    /// Returns an expression in which the operand at a random position is `hole`, with that operand's type. Returns `None`
    /// if the template is a query, or if the expression has no operand of a column type.
    pub fn with_hole(
        &self,
        template: &str,
        hole: &str,
        rng: &mut SeededRng,
    ) -> Option<(String, &str)> {
        if template.starts_with("SELECT ") || template.starts_with("WITH ") {
            return None;
        }
        let mut sql = self.fill(template, Operands::Columns, rng);
        let mut columns = Vec::new();
        for (name, domain) in &self.domains {
            let column = format!("{name}_a");
            let starts = sql.match_indices(&column).map(|(start, _)| start);
            let starts = starts.filter(|start| {
                !sql[..*start].ends_with(char::is_alphabetic)
                    && !sql[start + column.len()..].starts_with(char::is_alphabetic)
            });
            columns.extend(starts.map(|start| (start, column.len(), domain.r#type.as_str())));
        }
        let (start, length, data_type) = (!columns.is_empty()).then(|| rng.pick(&columns))?;
        sql.replace_range(start..start + length, hole);
        Some((sql, data_type))
    }

    fn columns(&self) -> String {
        let mut columns = String::from("id INT PRIMARY KEY, slot INT");
        for (name, domain) in &self.domains {
            columns += &format!(", {name}_a {0}, {name}_b {0}", domain.r#type);
        }
        columns
    }

    fn row(&self, id: usize, rng: &mut SeededRng) -> String {
        let columns = self.domains.values().flat_map(|domain| [domain, domain]);
        let values = Vec::from_iter(columns.map(|domain| domain.value(rng)));
        format!("({id}, {}, {})", id % SLOTS, values.join(", "))
    }

    /// Replaces the placeholders. A `$` without a name is literal text.
    fn fill(&self, mut rest: &str, operands: Operands, rng: &mut SeededRng) -> String {
        let mut sql = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            rest = after.trim_start_matches(|c: char| c.is_ascii_lowercase() || c == '_');
            sql += before;
            sql += &match &after[..after.len() - rest.len()] {
                "" => "$".to_owned(),
                name => self.choice(name, operands, rng),
            };
        }
        sql + rest
    }

    fn choice(&self, name: &str, operands: Operands, rng: &mut SeededRng) -> String {
        let Some(domain) = self.domains.get(name) else {
            let fragments = self.fragments.get(name);
            let fragments = fragments.unwrap_or_else(|| panic!("unknown placeholder ${name}"));
            return self.fill(pick(fragments, rng), operands, rng);
        };
        if operands == Operands::Columns {
            format!("{name}_a")
        } else if operands == Operands::Any && rng.below(5) < 3 {
            format!("{name}_{}", rng.pick(&["a", "b"]))
        } else if domain.bare && !rng.one_in(3) {
            domain.value(rng).to_owned()
        } else {
            format!("CAST({} AS {})", domain.value(rng), domain.r#type)
        }
    }
}

/// The operands that a statement can use. A statement without a table has no columns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operands {
    Constants,
    Columns,
    Any,
}

impl Domain {
    fn value(&self, rng: &mut SeededRng) -> &str {
        if rng.one_in(NULL_PERIOD) {
            "NULL"
        } else {
            pick(&self.values, rng)
        }
    }
}

fn pick<'a>(from: &'a [String], rng: &mut SeededRng) -> &'a str {
    &from[usize::try_from(rng.below(from.len() as u64)).unwrap()]
}

fn alternatives(line: &str) -> Vec<String> {
    let Some((before, rest)) = line.split_once("${") else {
        return vec![line.to_owned()];
    };
    let (choices, after) = rest.split_once('}').unwrap();
    let lines = choices
        .split(';')
        .map(|choice| [before, choice, after].concat());
    lines.flat_map(|line| alternatives(&line)).collect()
}
