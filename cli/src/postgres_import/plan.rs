//! The tables and the statements that the catalog queries derive from the source.

use kalam_link::core::quote;
use serde::Deserialize;

pub(super) const WRITE_COMMANDS: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];

pub(super) struct Plan {
    pub tables: Vec<Table>,
    /// The steps of each stage are in the order in which they run.
    pub steps: Vec<Step>,
    /// Is empty unless the source has the role.
    pub subjects: Vec<Subject>,
    pub triggers: Vec<Trigger>,
    /// Whether the source has a role that stands for the application's users.
    pub has_role: bool,
    /// Whether the source has Supabase's `auth.users`.
    pub has_accounts: bool,
}

#[derive(Clone, Deserialize)]
pub(super) struct Table {
    pub namespace: String,
    pub table: String,
    /// The qualified name in SQL syntax.
    pub name: String,
    /// The FROM item that selects the rows.
    pub source: String,
    key: Option<String>,
    pub columns: Vec<Column>,
}

/// A table, write command, view or routine, which is opened to users or stays closed as a whole.
#[derive(Deserialize)]
pub(super) struct Subject {
    pub name: String,
    /// The name in the report and in a DROP statement, such as `view public.totals`.
    pub object: String,
    pub kind: SubjectKind,
    /// Whether users can use it once it is open.
    pub is_granted: bool,
    /// The statement that opens a routine.
    pub grant: Option<String>,
    /// The reasons why it may allow more than in the source, even if all its steps succeed.
    pub doubts: Vec<String>,
    /// The subjects that its code names, or that its changes cascade to.
    pub uses: Vec<String>,
    /// The subjects that it accesses with the caller's permissions. A table also has those of its commands.
    pub reads: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum SubjectKind {
    Table,
    /// INSERT, UPDATE or DELETE on one table. Users can run it only if the table is open too.
    Command,
    View,
    Routine,
    /// The procedure that runs the triggers of `auth.users` at sign-in.
    Hook,
}

#[derive(Deserialize)]
pub(super) struct Trigger {
    /// The name in the report, which is that of its step.
    pub object: String,
    /// The names of the trigger and of its table in KalamDB, in SQL syntax.
    pub name: String,
    pub table: String,
    /// The objects of its function, and of the routines that the function can call.
    pub routines: Vec<String>,
}

#[derive(Clone, Deserialize)]
pub(super) struct Column {
    pub name: String,
    #[serde(rename = "type")]
    pub data_type: String,
    clauses: String,
    /// The GENERATED clause of a generated column.
    pub generation: Option<String>,
    /// The expression that reads the column in the source.
    pub value: String,
    pub transfer: Transfer,
}

/// The form in which a column's values are read and compared.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transfer {
    Bool,
    Integer,
    Float,
    Date,
    Time,
    Timestamp,
    Bytea,
    Text,
    /// The text of a decimal, or of an array of decimals or times. Trailing zeros of a fraction are ignored.
    Decimals,
    /// The text of a vector.
    Vector,
}

/// One object of the source.
#[derive(Deserialize)]
pub(super) struct Step {
    pub stage: Stage,
    pub object: String,
    /// The subjects that stay closed if the object is missing.
    pub subjects: Vec<String>,
    pub sql: Option<String>,
    pub difference: Option<String>,
    /// The reason why the object, or a part of it, is not imported.
    pub loss: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    /// Namespaces, extensions and enums, which precede the tables.
    Types,
    Constraints,
    Validation,
    /// Routines and views.
    Code,
    /// Triggers, privileges and policies.
    Access,
    /// Statements that only bind the bodies of routines.
    Binding,
    /// Statements that only repeat the notices of policies once all tables have their rules.
    Review,
}

/// Splits the name of a command's subject into the command and the table. An unquoted table name has no space and no capital.
pub(super) fn split_command(subject: &str) -> Option<(&str, &str)> {
    let parts = subject.split_once(" on ");
    parts.filter(|(command, _)| WRITE_COMMANDS.contains(command))
}

impl Plan {
    /// Returns the statement that creates an object, or replaces it if it exists.
    pub fn replacement(&self, object: &str) -> String {
        let steps = self.steps.iter().filter(|step| step.object == object);
        let creation: String = steps.filter_map(|step| step.sql.as_deref()).collect();
        creation.replacen("CREATE", "CREATE OR REPLACE", 1)
    }
}

impl Table {
    /// Returns the CREATE TABLE statement. Defaults and constraints are separate steps, so that the table does not depend on them.
    pub fn definition(&self) -> String {
        let columns = self.columns.iter().map(|column| {
            format!(
                "{} {}{}{}",
                quote::identifier(&column.name),
                column.data_type,
                column.clauses,
                column.generation.as_deref().unwrap_or_default()
            )
        });
        let elements = Vec::from_iter(columns.chain(self.key.clone())).join(", ");
        format!(
            "CREATE SHARED TABLE {} ({elements}) WITH (ACCESS_LEVEL = 'PRIVATE')",
            self.name
        )
    }

    /// Returns a select list with the expression that `value` returns for each column.
    pub fn select_list(&self, value: fn(&Column) -> String) -> String {
        let items = self.columns.iter().enumerate();
        Vec::from_iter(items.map(|(at, column)| format!("{} AS _value_{at}", value(column))))
            .join(", ")
    }

    /// Returns the columns whose values are sent. Those that KalamDB generates must follow them.
    pub fn sent_columns(&self) -> &[Column] {
        &self.columns[..self
            .columns
            .partition_point(|column| column.generation.is_none())]
    }
}

impl Transfer {
    pub const fn is_text(self) -> bool {
        matches!(self, Self::Text | Self::Decimals | Self::Vector)
    }
}
