//! SHOW CREATE TABLE, VIEW, FUNCTION and NAMESPACE: the statements that recreate objects, in an order in which they can run.
//!
//! The text depends only on the current definitions, and not on their history, so equal schemas produce equal text.

mod connector;
mod policy_order;
mod routine;
pub(crate) mod table;
mod view;

use std::collections::BTreeSet;

use kalam_engine::{Catalog, Table};
use kalam_link_core::diagnostics::{Notice, Severity};
use kalam_link_core::quote::literal;
use kalam_link_core::{DataType, ErrorCode, Value};
use kalam_model::connector::{ConnectorDef, ConnectorState};
use kalam_model::topic::{Payload, TopicDef, TopicSource};
use kalam_model::{
    Action, EnumType, Namespace, NamespaceDef, Policy, SqlVersion, TableDef, TableId, TableOptions,
    ViewDef,
};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::statement::{ShowCreate, TableRef};

use super::policies::definition::{check_stored, without_closed};
use super::views::dependents;
use super::{enum_types, namespaces, require_permission, routines};
use crate::statements::routines::{check_definition, check_trigger};
use crate::statements::schedules;
use kalam_sql::sql_text::{commented_out, escape_strings, identifier, qualified};

/// The rows of the result, and its notices.
#[derive(Default)]
struct Script {
    statements: Vec<String>,
    notices: Vec<Notice>,
}

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &ShowCreate,
) -> Result<StatementResult, Error> {
    let catalog = env.state.engine.catalog();
    let mut script = Script::default();
    match statement {
        ShowCreate::Relation(reference) => script.add_relation(env, &catalog, reference).await?,
        ShowCreate::Routine(_) if !env.caller.may(Action::ChangeTable) => {
            return Err(Error::permission_denied("show the body of a routine"));
        }
        ShowCreate::Routine(name) => {
            let def = routines::find(env, &catalog, name)?;
            script.add(routine::statements(&catalog, def, |id| {
                catalog.is_taken(id)
            }))
        }
        ShowCreate::Type(name) => script.add(vec![type_statement(&*enum_types::find(
            env, &catalog, name,
        )?)]),
        ShowCreate::Schedule(name) => {
            require_permission(env, Action::Administer)?;
            let id = table_lookup::table_id(&env.namespace, name);
            let all = env.state.engine.connectors()?;
            let def = all
                .iter()
                .find(|def| Some(&def.id) == id.as_ref() && def.schedule().is_some())
                .ok_or_else(|| Error::not_found("schedule", &name.name))?;
            script.add_connector(env, &catalog, def).await?;
        }
        ShowCreate::Namespaces(names) => script.add_namespaces(env, &catalog, names).await?,
    }
    let row = |statement: String| vec![Value::Text(statement)];
    let rows = Vec::from_iter(script.statements.into_iter().map(row));
    let mut result = env.rows(&[("create_statement", DataType::Text)], &rows);
    let sentences = script.notices.iter().map(|notice| match notice.severity {
        Severity::Warning => notice.to_string(),
        _ => notice.message.clone(),
    });
    result.message = sentences.reduce(|all, next| format!("{all}. {next}"));
    result.notices = script.notices;
    Ok(result)
}

impl Script {
    async fn add_relation(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        reference: &TableRef,
    ) -> Result<(), Error> {
        let view = table_lookup::table_id(&env.namespace, reference)
            .and_then(|id| catalog.view(&id))
            .filter(|view| visibility::sees_view(catalog, env.caller, view));
        if let Some(view) = view {
            return self.add_view(env, catalog, view).await;
        }
        let table = table_lookup::visible_table(catalog, env.caller, &env.namespace, reference)?;
        self.add_tables(env, catalog, &[table.as_ref()]);
        self.add_policies_and_triggers(env, catalog, &[table.as_ref()])
    }

    async fn add_namespaces(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        names: &[String],
    ) -> Result<(), Error> {
        require_permission(env, Action::Administer)?;
        let mut chosen = BTreeSet::new();
        for name in names {
            chosen.insert(namespaces::existing(catalog, name)?);
        }
        // `kalam` loads a dump without this line as one of version 5.
        let version = SqlVersion::CURRENT as u8;
        self.statements
            .push(format!("-- KalamDB SQL version {version}"));
        let is_chosen = |id: &TableId| chosen.contains(&id.namespace);
        for namespace in chosen.iter().filter_map(|name| catalog.namespace(name)) {
            self.add(namespace_statements(namespace));
        }
        let mut tables: Vec<&Table> = catalog.tables().map(|table| &**table).collect();
        tables.retain(|table| is_chosen(&table.def.id));
        tables.sort_by(|a, b| a.def.id.cmp(&b.def.id));
        self.add_tables(env, catalog, &tables);
        for table in &tables {
            for message in catalog.outdated_definitions(&table.def) {
                self.warn(message);
            }
        }
        for def in catalog.routines().filter(|def| is_chosen(&def.id)) {
            let subject = format!("routine `{}`", def.id);
            self.add_checked(
                &subject,
                routine::statements(catalog, def, |id| {
                    is_chosen(id) && catalog.table(id).is_some()
                }),
                check_definition(env, def),
            );
        }
        self.add_policies_and_triggers(env, catalog, &tables)?;
        let mut views: Vec<&ViewDef> = catalog.views().map(|view| &**view).collect();
        views.retain(|view| is_chosen(&view.id));
        views.sort_by_cached_key(|view| (view::views_below(catalog, view), view.id.clone()));
        for view in views {
            self.add_view(env, catalog, view).await?;
        }
        let mut topics = Vec::from_iter(catalog.topics().all().filter(|def| is_chosen(&def.id)));
        topics.sort_by(|a, b| a.id.cmp(&b.id));
        for topic in topics {
            self.add(topic_statements(catalog, topic));
        }
        for def in env.state.engine.connectors()? {
            if is_chosen(&def.id) {
                self.add_connector(env, catalog, &def).await?;
            }
        }
        Ok(())
    }

    /// Adds a connector. Like a broken view, a broken schedule becomes a comment and a warning.
    async fn add_connector(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        def: &ConnectorDef,
    ) -> Result<(), Error> {
        let Some(sql) = connector::statement(catalog, def).map(|sql| escape_strings(&sql)) else {
            return Ok(());
        };
        let Some(schedule) = def.schedule() else {
            // A copy of the schema must not send to the original's endpoints, and it lacks their secrets.
            self.statements.push(commented_out(&sql));
            return Ok(());
        };
        match Box::pin(schedules::validate(env, &def.id, schedule)).await {
            Ok(()) => {
                self.statements.push(sql);
                if def.state == ConnectorState::Paused {
                    self.add(vec![format!("ALTER SCHEDULE {} PAUSE", qualified(&def.id))]);
                }
            }
            Err(error) if is_broken(&error) => {
                self.add_broken(format!("schedule `{}` is broken: {error}", def.id), &sql)
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Adds foreign keys after all tables, because they may form cycles.
    fn add_tables(&mut self, env: &StatementEnv<'_>, catalog: &Catalog, tables: &[&Table]) {
        let storages = tables.iter().map(|table| &table.def.options.storage_id);
        for storage in BTreeSet::from_iter(storages) {
            if storage != TableOptions::LOCAL_STORAGE {
                let note = format!("The storage {} must exist", literal(storage));
                self.statements.push(commented_out(&note));
            }
        }
        let mut foreign_keys = Vec::new();
        for table in tables {
            let statements = table::statements(catalog, env.caller, table);
            self.add(statements.definition);
            foreign_keys.extend(statements.foreign_keys);
        }
        self.add(foreign_keys);
    }

    /// Adds the statements that need all tables, indexes and functions to exist.
    fn add_policies_and_triggers(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        tables: &[&Table],
    ) -> Result<(), Error> {
        self.add(
            tables
                .iter()
                .flat_map(|table| table::routine_defaults(table))
                .collect(),
        );
        let mut secured = Vec::from_iter(tables.iter().map(|table| &*table.def));
        secured.retain(|def| def.policies.is_some());
        if env.caller.may(Action::ChangeTable) {
            // Every table starts closed, so a load that stops allows no more than the original.
            for def in &secured {
                self.add(vec![table::enable_row_security(def)]);
            }
            for (def, policy) in policy_order::sorted(&secured) {
                self.add_policy(env, catalog, def, policy)?;
            }
        } else if !secured.is_empty() {
            self.note("The table's policies are shown only to administrators");
        }
        for table in tables.iter().filter(|table| !table.def.triggers.is_empty()) {
            if env.caller.may(Action::ChangeTable) {
                self.add_triggers(env, catalog, &table.def);
            } else {
                let note = "The table's triggers are shown only to administrators";
                self.note(note);
            }
        }
        Ok(())
    }

    /// Adds a policy. A broken one denies access, because omitting it could grant access.
    fn add_policy(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        def: &TableDef,
        policy: &Policy,
    ) -> Result<(), Error> {
        let compiled = (policy.expansion.functions.iter())
            .try_for_each(|id| check_function(env, catalog, id))
            .and_then(|()| check_stored(env, catalog, def, policy));
        let statement = table::policy(def, policy)?;
        let (message, replacement) = match compiled {
            Ok(compiled) => {
                let message = catalog.closed_conditions(def, &compiled).join("; ");
                let Some(open) = without_closed(catalog, def, compiled) else {
                    self.add(vec![statement]);
                    return Ok(());
                };
                (message, table::policy(def, &open)?)
            }
            Err(error) => (
                format!(
                    "policy '{}' on `{}` is broken: {error}",
                    policy.name, def.id
                ),
                table::denying_policy(def, policy),
            ),
        };
        self.add_broken(message, &format!("{statement};"));
        self.add(vec![replacement]);
        Ok(())
    }

    fn add_triggers(&mut self, env: &StatementEnv<'_>, catalog: &Catalog, def: &TableDef) {
        for trigger in &def.triggers {
            let check = check_function(env, catalog, &trigger.function)
                .and_then(|()| check_trigger(env, def, trigger));
            let subject = format!("trigger '{}' on `{}`", trigger.name, def.id);
            self.add_checked(&subject, routine::trigger(def, trigger), check);
        }
    }

    /// Adds the statements that create an object, as a comment if they would fail with the error of `check`.
    fn add_checked(&mut self, subject: &str, statements: Vec<String>, check: Result<(), Error>) {
        match check {
            Ok(()) => self.add(statements),
            Err(error) => self.add_broken(
                format!("{subject} is broken: {error}"),
                &(statements.join(";\n") + ";"),
            ),
        }
    }

    /// Adds a view. A broken view cannot be created, so it becomes a comment and a warning.
    async fn add_view(
        &mut self,
        env: &StatementEnv<'_>,
        catalog: &Catalog,
        view: &ViewDef,
    ) -> Result<(), Error> {
        let statement = view::statement(catalog, view)?;
        let cause = match dependents::fields(env, &view.id).await {
            Ok(_) => {
                self.add(vec![statement]);
                return Ok(());
            }
            Err(Error::BrokenView { cause, .. }) => cause,
            Err(error)
                if matches!(error.code(), ErrorCode::InvalidSql | ErrorCode::Unsupported) =>
            {
                error.to_string()
            }
            Err(error) => return Err(error),
        };
        self.add_broken(
            format!("view `{}` is broken: {cause}", view.id),
            &format!("{statement};"),
        );
        Ok(())
    }

    fn add_broken(&mut self, message: String, statement: &str) {
        let warning = self.warn(message);
        self.statements
            .push(commented_out(&format!("{warning}\n{statement}")));
    }

    fn note(&mut self, text: &str) {
        let (severity, message) = (Severity::Notice, text.to_owned());
        self.notices.push(Notice { severity, message });
    }

    /// Adds a warning to the result, and returns its text.
    fn warn(&mut self, message: String) -> String {
        let severity = Severity::Warning;
        let warning = Notice { severity, message };
        let text = warning.to_string();
        self.notices.push(warning);
        text
    }

    fn add(&mut self, statements: Vec<String>) {
        let finish = |statement: &String| escape_strings(statement) + ";";
        self.statements.extend(statements.iter().map(finish));
    }
}

/// Fails if a dump cannot create a function. `--recover` keeps triggers and policies, but not their functions.
fn check_function(env: &StatementEnv<'_>, catalog: &Catalog, id: &TableId) -> Result<(), Error> {
    let def = catalog.routine(id).ok_or_else(|| Error::FunctionNotFound {
        name: id.to_string(),
        suggestion: None,
    })?;
    check_definition(env, def)
}

/// Returns whether the error is about a definition, and not about the server's state.
pub(super) fn is_broken(error: &Error) -> bool {
    use ErrorCode as C;
    matches!(
        error.code(),
        C::InvalidSql
            | C::InvalidInput
            | C::NotFound
            | C::TableNotFound
            | C::NamespaceNotFound
            | C::Unsupported
            | C::SqlExecutionError
    )
}

fn namespace_statements(namespace: &NamespaceDef) -> Vec<String> {
    let name = identifier(namespace.name.as_str());
    let mut statements = Vec::new();
    if namespace.name != Namespace::default_namespace() {
        statements.push(format!("CREATE NAMESPACE {name}"));
    }
    if let Some(description) = &namespace.description {
        let description = literal(description);
        statements.push(format!(
            "ALTER NAMESPACE {name} SET DESCRIPTION {description}"
        ));
    }
    for extension in &namespace.extensions {
        statements.push(format!(
            "CREATE EXTENSION IF NOT EXISTS {} WITH SCHEMA {name}",
            identifier(extension)
        ));
    }
    statements.extend(namespace.enums.iter().map(|def| type_statement(def)));
    statements
}

pub(crate) fn type_statement(def: &EnumType) -> String {
    let labels = Vec::from_iter(def.labels.iter().map(|label| literal(label))).join(", ");
    format!("CREATE TYPE {} AS ENUM ({labels})", qualified(&def.id))
}

fn topic_statements(catalog: &Catalog, topic: &TopicDef) -> Vec<String> {
    let name = qualified(&topic.id);
    let add_source = |source: &TopicSource| {
        let def = &catalog.table_by_number(source.table)?.def;
        let table = qualified(&def.id);
        let operation = source.operation.as_str().to_ascii_uppercase();
        let mut sql = format!("ALTER TOPIC {name} ADD SOURCE {table} ON {operation}");
        if let Some(condition) = &source.condition {
            sql += &format!(" WHERE {condition}");
        }
        let payload = (source.payload != Payload::default())
            .then(|| format!("PAYLOAD='{}'", source.payload.as_str()));
        let key = (source.ordering_column.and_then(|id| def.column(id)))
            .map(|column| format!("ORDERING_KEY={}", literal(&column.name)));
        let options = Vec::from_iter(payload.into_iter().chain(key));
        if !options.is_empty() {
            sql += &format!(" WITH ({})", options.join(", "));
        }
        Some(sql)
    };
    let mut statements = Vec::from_iter(topic.sources.iter().filter_map(add_source));
    statements.sort();
    let retention = (topic.retention_limit_hours())
        .map_or_else(String::new, |hours| format!(" RETENTION_HOURS {hours}"));
    let create = format!(
        "CREATE TOPIC {name} PARTITIONS {}{retention}",
        topic.partitions
    );
    statements.insert(0, create);
    statements
}
