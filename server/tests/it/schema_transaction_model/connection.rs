//! Runs statements over the PostgreSQL protocol, and compares their outcomes.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::stress::Checked;

/// The time after which a statement counts as stuck. It is longer than the schema lock of a killed node lasts.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The rows as `column=value` pairs, followed by the row count.
pub type Outcome = Result<Vec<String>, Failure>;

#[derive(Clone, Debug)]
pub struct Failure {
    /// The SQLSTATE, which is `08006` for a lost connection.
    pub code: String,
    pub message: String,
}

impl Failure {
    /// Returns whether a killed node or a change of leader explains the failure.
    pub fn is_outage(&self) -> bool {
        self.code.starts_with("08") || self.code.starts_with("57P")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ERROR {}: {}", self.code, self.message)
    }
}

/// A connection to KalamDB.
pub struct Connection {
    client: Client,
    task: AbortHandle,
}

impl Connection {
    /// Root's writes to a USER table cover all users, as they do in PostgreSQL.
    pub async fn open(address: SocketAddr, user: &str, password: &str) -> Checked<Self> {
        let mut config = Config::new();
        config.hostaddr(address.ip()).port(address.port());
        config.dbname("kalamdb").user(user).password(password);
        config.options("-c search_path=app -c kalam.user_rows=all");
        let connected = config.connect(NoTls).await;
        let (client, connection) =
            connected.map_err(|error| format!("{user} cannot connect: {error:?}"))?;
        let task = tokio::spawn(connection).abort_handle();
        Ok(Self { client, task })
    }

    pub async fn run(&self, sql: &str) -> Outcome {
        run(&self.client, sql).await
    }

    /// Closes the socket, even during a statement.
    pub fn close(&self) {
        self.task.abort();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close();
    }
}

pub async fn run(client: &Client, sql: &str) -> Outcome {
    let failure = |code: &str, message: &str| Failure {
        code: code.to_owned(),
        message: message.to_owned(),
    };
    match tokio::time::timeout(WAIT_MAX, client.simple_query(sql)).await {
        Ok(Ok(messages)) => Ok(messages.iter().filter_map(line).collect()),
        Ok(Err(error)) => Err(match error.as_db_error() {
            Some(error) => failure(error.code().code(), error.message()),
            None => failure("08006", &error.to_string()),
        }),
        Err(_) => Err(failure("stuck", "the server does not respond")),
    }
}

fn line(message: &SimpleQueryMessage) -> Option<String> {
    match message {
        SimpleQueryMessage::Row(row) => {
            let columns = row.columns().iter().enumerate();
            let pairs =
                columns
                    .filter(|(_, column)| column.name() != "_user")
                    .map(|(at, column)| {
                        let value = row.get(at).unwrap_or("NULL");
                        match value.len() {
                            ..=40 => format!("{}={value}", column.name()),
                            length => format!("{}={}…({length})", column.name(), &value[..4]),
                        }
                    });
            Some(Vec::from_iter(pairs).join(" "))
        }
        SimpleQueryMessage::CommandComplete(count) => Some(count.to_string()),
        _ => None,
    }
}

/// Returns whether both have the same result, or the same class of SQLSTATE.
pub fn is_same(one: &Outcome, other: &Outcome) -> bool {
    match (one, other) {
        (Ok(one), Ok(other)) => one == other,
        (Err(one), Err(other)) => one.code[..2] == other.code[..2],
        _ => false,
    }
}

pub fn compare(sql: &str, kalam: &Outcome, postgres: &Outcome) -> Checked {
    if is_same(kalam, postgres) {
        return Ok(());
    }
    Err(format!(
        "this statement has different outcomes: {sql}\n  KalamDB:    {}\n  PostgreSQL: {}",
        describe_beside(kalam, postgres),
        describe_beside(postgres, kalam)
    ))
}

pub fn describe(outcome: &Outcome) -> String {
    match outcome {
        Ok(lines) => format!("{} rows", lines.last().map_or("0", String::as_str)),
        Err(failure) => failure.to_string(),
    }
}

/// Also lists the first rows that `other` does not have at the same position.
pub fn describe_beside(outcome: &Outcome, other: &Outcome) -> String {
    let (Ok(lines), Ok(others)) = (outcome, other) else {
        return describe(outcome);
    };
    let differing = (0..lines.len()).filter(|at| others.get(*at) != Some(&lines[*at]));
    let first = Vec::from_iter(differing.take(4).map(|at| &lines[at]));
    format!("{}, which first differ in {first:?}", describe(outcome))
}
