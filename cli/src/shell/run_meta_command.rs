//! Executes meta-commands.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use kalam_link::Json;
use kalam_link::core::value::{DataType, Field};

use crate::catalog::name_pattern::NamePattern;
use crate::connection::{self, ConnectionArgs, ConnectionDefaults};
use crate::error::Error;
use crate::import_export::{self, word_for};
use crate::output::{Format, Header, Rows};
use crate::shell::describe_tables::{self, Detail, Listed};
use crate::shell::live;
use crate::shell::meta_command::{Expansion, MetaCommand, Setting, Switch};
use crate::shell::output_sink::configured_program;
use crate::shell::{
    Flow, Messages, OutputSink, Pager, ScriptInput, Shell, Timing, WATCH_SECONDS, describe_queries,
    describe_routines,
};

/// Executes one meta-command. The caller prints its error.
pub async fn run(shell: &mut Shell, command: MetaCommand) -> Result<Flow, Error> {
    match command {
        MetaCommand::Quit => return Ok(Flow::Quit),
        MetaCommand::Include { file } => return shell.run_file(&file).await,
        MetaCommand::Edit { file } => return edit(shell, file).await,
        MetaCommand::Help { command } => help(shell, command.as_deref())?,
        MetaCommand::Connect { to: Some(to), user } => connect(shell, to, user).await?,
        MetaCommand::Connect { to: None, .. } | MetaCommand::ConnectionInfo => {
            connection_info(shell).await?
        }
        MetaCommand::Instances => instances(shell)?,
        MetaCommand::Namespaces => shell.run_generated_sql("SHOW NAMESPACES").await?,
        MetaCommand::Tables { pattern } => {
            describe_tables::list(shell, pattern.as_deref(), Listed::TablesAndViews).await?
        }
        MetaCommand::Views { pattern } => {
            describe_tables::list(shell, pattern.as_deref(), Listed::Views).await?
        }
        MetaCommand::Describe { table: Some(table) } => {
            describe_tables::describe(shell, &table, Detail::Summary).await?
        }
        MetaCommand::DescribeFully { table: Some(table) } => {
            describe_tables::describe(shell, &table, Detail::Definition).await?
        }
        MetaCommand::Describe { table: None } | MetaCommand::DescribeFully { table: None } => {
            describe_tables::list(shell, None, Listed::TablesAndViews).await?
        }
        MetaCommand::Routines { pattern } => {
            describe_routines::list(shell, pattern.as_deref(), Detail::Summary).await?
        }
        MetaCommand::RoutineDefinitions { pattern } => {
            describe_routines::list(shell, pattern.as_deref(), Detail::Definition).await?
        }
        MetaCommand::Users => shell.run_generated_sql(describe_queries::USERS).await?,
        MetaCommand::Indexes { table: Some(table) } => {
            shell
                .run_generated_sql(&format!("SHOW INDEXES FOR TABLE {table}"))
                .await?;
        }
        MetaCommand::Indexes { table: None } => shell.run_generated_sql("SHOW INDEXES").await?,
        MetaCommand::Jobs => shell.run_generated_sql(describe_queries::JOBS).await?,
        MetaCommand::LiveQueries => {
            shell
                .run_generated_sql(describe_queries::LIVE_QUERIES)
                .await?
        }
        MetaCommand::Cluster => shell.run_generated_sql("CLUSTER STATUS").await?,
        MetaCommand::Explain { sql } => {
            shell
                .run_generated_sql(&format!("EXPLAIN {}", sql.trim_end_matches(';')))
                .await?;
        }
        MetaCommand::Run { target } => shell.run_last(target.as_deref()).await?,
        MetaCommand::RunExpanded => shell.run_last_expanded().await?,
        MetaCommand::Watch { seconds } => shell.watch(seconds.unwrap_or(WATCH_SECONDS)).await?,
        MetaCommand::Subscribe { sql } => live::follow(shell, &live::subscription_of(&sql)).await?,
        MetaCommand::Live { sql } => live::screen(shell, &sql).await?,
        MetaCommand::Consume { topic, group } => live::consume(shell, &topic, &group).await?,
        MetaCommand::Copy { what } => copy(shell, &what).await?,
        MetaCommand::Health => health(shell).await?,
        MetaCommand::Output { target } => redirect(shell, target)?,
        MetaCommand::Echo { text } => {
            let line = format!("{}\n", text.join(" "));
            shell.sink.write(line.as_bytes(), Pager::Off)?;
        }
        MetaCommand::Set { name: None, .. } => {
            for (name, value) in &shell.variables {
                shell.print_message(&format!("{name} = {value}"));
            }
        }
        MetaCommand::Set {
            name: Some(name),
            value,
        } => set(shell, name, &value)?,
        MetaCommand::Unset { name } => {
            if shell.variables.remove(&name).is_none() {
                return Err(Error::UnknownVariable { name });
            }
        }
        display @ (MetaCommand::Expanded { .. }
        | MetaCommand::Unaligned
        | MetaCommand::Timing { .. }
        | MetaCommand::TuplesOnly { .. }
        | MetaCommand::Format { .. }
        | MetaCommand::Setting { .. }) => change_display(shell, display)?,
    }
    Ok(Flow::Continue)
}

impl Shell {
    /// Runs a statement on behalf of a meta-command, without making it the last statement for `\g`.
    async fn run_generated_sql(&mut self, sql: &str) -> Result<(), Error> {
        let last = self.last.take();
        let outcome = self.sql(sql).await;
        self.last = last;
        outcome
    }
}

fn change_display(shell: &mut Shell, command: MetaCommand) -> Result<(), Error> {
    match command {
        MetaCommand::Expanded { state } => {
            let (format, text) = match (state, shell.style.format) {
                (Some(Expansion::Auto), _) => (Format::Auto, "used automatically"),
                (Some(Expansion::Off), _) | (None, Format::Expanded | Format::Auto) => {
                    (Format::Table, "off")
                }
                (Some(Expansion::On) | None, _) => (Format::Expanded, "on"),
            };
            shell.style.format = format;
            shell.print_message(&format!("Expanded display is {text}."));
        }
        MetaCommand::Unaligned => {
            shell.style.format = match shell.style.format {
                Format::Unaligned => Format::Table,
                _ => Format::Unaligned,
            };
            shell.print_message(&format!("Format is {}.", word_for(&shell.style.format)));
        }
        MetaCommand::Timing { state } => {
            let shown = toggled(state, shell.timing == Timing::Shown);
            shell.timing = if shown { Timing::Shown } else { Timing::Hidden };
            shell.print_message(&format!("Timing is {}.", on_off(shown)));
        }
        MetaCommand::TuplesOnly { state } => {
            let bare = toggled(state, shell.style.header == Header::Hidden);
            shell.style.header = if bare { Header::Hidden } else { Header::Shown };
            shell.messages = if bare {
                Messages::Hidden
            } else {
                Messages::Shown
            };
            shell.print_message(&format!("Tuples only is {}.", on_off(bare)));
        }
        MetaCommand::Format {
            format: Some(format),
        } => shell.style.format = format,
        MetaCommand::Format { format: None } => {
            shell.print_message(&format!("Format is {}.", word_for(&shell.style.format)));
        }
        MetaCommand::Setting { name: None, .. } => {
            shell.print_message(&format!("null    '{}'", shell.style.null));
            shell.print_message(&format!("pager   {}", on_off(shell.pager == Pager::On)));
            shell.print_message(&format!(
                "header  {}",
                on_off(shell.style.header == Header::Shown)
            ));
            shell.print_message(&format!("format  {}", word_for(&shell.style.format)));
        }
        MetaCommand::Setting {
            name: Some(name),
            value,
        } => change_setting(shell, name, value)?,
        _ => {}
    }
    Ok(())
}

fn change_setting(shell: &mut Shell, name: Setting, value: Option<String>) -> Result<(), Error> {
    use clap::ValueEnum as _;
    let wrong = |value: &str| Error::Command {
        message: format!("`{value}` is not a valid value for this setting"),
    };
    let switch = |value: &Option<String>, current: bool| match value {
        None => Ok(!current),
        Some(value) => match Switch::from_str(value, true) {
            Ok(Switch::On) => Ok(true),
            Ok(Switch::Off) => Ok(false),
            Err(_) => Err(wrong(value)),
        },
    };
    match name {
        Setting::Null => shell.style.null = value.unwrap_or_default(),
        Setting::Pager => {
            let on = switch(&value, shell.pager == Pager::On)?;
            shell.pager = if on { Pager::On } else { Pager::Off };
        }
        Setting::Header => {
            let on = switch(&value, shell.style.header == Header::Shown)?;
            shell.style.header = if on { Header::Shown } else { Header::Hidden };
        }
        Setting::Format => {
            let value = value.unwrap_or_default();
            shell.style.format = Format::from_str(&value, true).map_err(|_| wrong(&value))?;
        }
    }
    Ok(())
}

fn toggled(state: Option<Switch>, current: bool) -> bool {
    match state {
        Some(Switch::On) => true,
        Some(Switch::Off) => false,
        None => !current,
    }
}

fn on_off(state: bool) -> &'static str {
    if state { "on" } else { "off" }
}

fn help(shell: &mut Shell, command: Option<&str>) -> Result<(), Error> {
    let text = match command {
        Some(name) => MetaCommand::explanation(name).ok_or_else(|| Error::UnknownCommand {
            name: name.trim_start_matches('\\').to_owned(),
        })?,
        None => {
            let all = MetaCommand::all();
            let width = all
                .iter()
                .map(|(usage, _)| usage.chars().count())
                .max()
                .unwrap_or(0);
            let lines = all
                .iter()
                .map(|(usage, about)| format!("{usage:<width$}  {about}\n"));
            lines.collect::<String>()
                + "\nEnd a statement with a semicolon. It can span several lines.\n"
        }
    };
    shell.sink.write(text.as_bytes(), shell.pager)
}

fn set(shell: &mut Shell, name: String, value: &[String]) -> Result<(), Error> {
    if !crate::script_parser::is_variable_name(&name) {
        return Err(Error::Command {
            message: format!("`{name}` is not a valid variable name: use letters, digits and _"),
        });
    }
    shell.variables.insert(name, value.join(" "));
    Ok(())
}

fn redirect(shell: &mut Shell, target: Option<String>) -> Result<(), Error> {
    let next = target.map_or(Ok(OutputSink::Stdout), |target| OutputSink::to(&target))?;
    std::mem::replace(&mut shell.sink, next).finish()
}

async fn edit(shell: &mut Shell, file: Option<PathBuf>) -> Result<Flow, Error> {
    if !std::io::stdin().is_terminal() {
        return Err(Error::NoTerminal { name: "e" });
    }
    let editor = configured_program(["VISUAL", "EDITOR"], "vi");
    let temporary = tempfile::Builder::new()
        .suffix(".sql")
        .tempfile()
        .map_err(Error::Terminal)?;
    let path = file.as_deref().unwrap_or(temporary.path());
    if file.is_none() {
        let text = shell.last.clone().unwrap_or_default();
        std::fs::write(path, text).map_err(Error::Terminal)?;
    }
    // A file that does not exist yet counts as empty.
    let before = std::fs::read(path).unwrap_or_default();
    let status = std::process::Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(path)
        .status()
        .map_err(|source| Error::Program {
            program: editor,
            source,
        })?;
    if !status.success() {
        return Ok(Flow::Continue);
    }
    let text = std::fs::read_to_string(path).map_err(Error::reading(path))?;
    if text.as_bytes() == before {
        shell.print_message("No changes were made, so nothing was run.");
        return Ok(Flow::Continue);
    }
    shell.print_message(text.trim_end());
    Box::pin(shell.run(ScriptInput {
        text: &text,
        file: None,
    }))
    .await
}

async fn connect(shell: &mut Shell, to: String, user: Option<String>) -> Result<(), Error> {
    shell.transaction.require_outside("connect")?;
    let defaults = ConnectionDefaults::load(&shell.directories)?;
    let is_this_server = to == "-";
    let is_url = to.contains("://");
    let mut namespace = shell.namespace.clone().filter(|_| is_this_server);
    // A namespace takes the place of psql's database.
    if !is_this_server && !is_url && defaults.logins.get(&to).is_none() {
        let name = NamePattern::parse(&to);
        if name.namespace.is_some() || !describe_tables::namespace_exists(shell, &name.name).await?
        {
            return Err(Error::UnknownInstance { name: to });
        }
        namespace = Some(name.name);
    }
    let mut connection = ConnectionArgs {
        user,
        ..ConnectionArgs::default()
    };
    let stays = is_this_server || namespace.is_some();
    if stays && connection.user.is_none() {
        shell.namespace = namespace;
        return connection_info(shell).await;
    }
    if stays || is_url {
        connection.url = Some(if is_url { to } else { shell.target.url.clone() });
        connection.ca_cert.clone_from(&shell.ca_cert);
    } else {
        connection.instance = Some(to);
    }
    let mut target = connection::resolve(&connection, &defaults)?;
    if stays {
        target.trust = shell.target.trust.clone();
    }
    let (client, target) = connection::open(target, &shell.directories).await?;
    let before = std::mem::replace(&mut shell.client, client);
    shell.target = target;
    shell.namespace = namespace;
    before.close().await;
    connection_info(shell).await
}

async fn connection_info(shell: &Shell) -> Result<(), Error> {
    let response = shell.query("SELECT CURRENT_USER()").await?;
    let user = response
        .results
        .first()
        .map(|result| result.as_user.as_str().to_owned());
    shell.print_message(&format!(
        "Connected to {} as {}.",
        shell.target.current_url(&shell.client),
        user.unwrap_or_default()
    ));
    if let Some(namespace) = &shell.namespace {
        shell.print_message(&format!("The namespace is {namespace}."));
    }
    Ok(())
}

async fn copy(shell: &mut Shell, what: &str) -> Result<(), Error> {
    shell.transaction.require_outside("copy")?;
    let what = crate::script_parser::substitute(what, &shell.variables)?;
    let namespace = shell.namespace.as_deref();
    let report = import_export::copy(&what, namespace, &shell.client).await?;
    shell.print_message(&report.to_string());
    match report.end {
        import_export::Completion::Interrupted { .. } => Err(Error::Interrupted),
        import_export::Completion::Complete if report.rejected > 0 => Err(Error::RowsRejected {
            rows: report.rejected,
        }),
        import_export::Completion::Complete => Ok(()),
    }
}

async fn health(shell: &mut Shell) -> Result<(), Error> {
    let health = shell.client.health().await?;
    let row = [
        health.status,
        health.version,
        health.api_version,
        health.build_date,
    ];
    let names = ["status", "version", "api_version", "build_date"];
    text_rows(shell, &names, &[row.to_vec()])
}

fn instances(shell: &mut Shell) -> Result<(), Error> {
    let defaults = ConnectionDefaults::load(&shell.directories)?;
    let logins = defaults.logins.iter().map(|(name, login)| {
        vec![
            name.clone(),
            login.url.clone(),
            login.user.clone(),
            "saved login".to_owned(),
        ]
    });
    let servers = defaults.servers.iter().map(|server| {
        let description = format!("local server, data in {}", server.data_dir.display());
        vec![
            String::new(),
            server.url.clone(),
            String::new(),
            description,
        ]
    });
    let rows: Vec<Vec<String>> = logins.chain(servers).collect();
    text_rows(shell, &["name", "url", "user", "what"], &rows)
}

/// Prints a result set that is built on the client.
fn text_rows(shell: &mut Shell, names: &[&str], rows: &[Vec<String>]) -> Result<(), Error> {
    let fields = names.iter().enumerate().map(|(index, name)| Field {
        name: (*name).to_owned(),
        data_type: DataType::Text,
        index,
        flags: Vec::new(),
        element_type: None,
    });
    let schema: Vec<Field> = fields.collect();
    let cells = |row: &Vec<String>| row.iter().cloned().map(Json::String).collect();
    let rows: Vec<Vec<Json>> = rows.iter().map(cells).collect();
    shell.write_rows(Rows {
        schema: &schema,
        rows: &rows,
    })
}
