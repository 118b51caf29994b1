//! Parses CREATE, ALTER and DROP of sinks and sources. `kalam-connectors` validates their options.

use std::collections::BTreeMap;
use std::fmt;

use kalam_model::connector::Direction;
use kalam_model::topic::StartPosition;

use super::{option_list, topic};
use crate::error::Error;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

/// A statement that manages a connector.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectorStatement {
    pub direction: Direction,
    pub name: TableRef,
    pub action: ConnectorAction,
}

/// The verb of a connector statement, with its clauses.
#[derive(Clone, Debug, PartialEq)]
pub enum ConnectorAction {
    /// The endpoint is among the options, as URL or BROKERS.
    Create {
        if_exists: IfExists,
        kind: NewConnector,
        options: ConnectorOptions,
    },
    Alter(AlterConnector),
    Drop(IfExists),
}

/// The type of a new connector, and its topic or table.
#[derive(Clone, Debug, PartialEq)]
pub enum NewConnector {
    WebhookSink { topic: TableRef },
    KafkaSink { topic: TableRef },
    KafkaSource { table: TableRef, owner: String },
}

/// The change that ALTER SINK or ALTER SOURCE makes.
#[derive(Clone, Debug, PartialEq)]
pub enum AlterConnector {
    Pause,
    Resume,
    Set(ConnectorOptions),
    Owner(String),
    Replay {
        partition: Option<u32>,
        from: StartPosition,
    },
}

/// Options by their names in upper case. `None` stands for DEFAULT.
#[derive(Clone, Default, PartialEq)]
pub struct ConnectorOptions(pub BTreeMap<String, Option<String>>);

/// Omits the values, which include secrets.
impl fmt::Debug for ConnectorOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

/// Parses a connector statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<ConnectorStatement>, Error> {
    const NAME: &str = "the name of a connector";
    let Some(verb) = ["CREATE", "ALTER", "DROP"]
        .into_iter()
        .find(|verb| input.is(verb))
    else {
        return Ok(None);
    };
    let Some(direction) = [Direction::Sink, Direction::Source]
        .into_iter()
        .find(|direction| input.eat(&format!("{verb} {}", direction.as_str())))
    else {
        return Ok(None);
    };
    input.redact_errors();
    let (name, action) = match verb {
        "CREATE" => {
            let if_exists = input.if_not_exists();
            (input.new_table(NAME)?, create(input, direction, if_exists)?)
        }
        "ALTER" => (input.table(NAME)?, ConnectorAction::Alter(alter(input)?)),
        _ => {
            let if_exists = input.if_exists();
            (input.table(NAME)?, ConnectorAction::Drop(if_exists))
        }
    };
    Ok(Some(ConnectorStatement {
        direction,
        name,
        action,
    }))
}

fn create(
    input: &mut TokenReader<'_>,
    direction: Direction,
    if_exists: IfExists,
) -> Result<ConnectorAction, Error> {
    let (kind, option, endpoint) = if direction == Direction::Source {
        input.expect("FROM KAFKA")?;
        let brokers = input.string("the brokers")?;
        input.expect("INTO")?;
        let table = input.table("the name of a table")?;
        input.expect("AS USER")?;
        (
            NewConnector::KafkaSource {
                table,
                owner: input.user()?,
            },
            "BROKERS",
            brokers,
        )
    } else {
        input.expect("FROM TOPIC")?;
        let topic = input.table("the name of a topic")?;
        if input.eat("TO WEBHOOK") {
            (
                NewConnector::WebhookSink { topic },
                "URL",
                input.string("a URL")?,
            )
        } else if input.eat("TO KAFKA") {
            (
                NewConnector::KafkaSink { topic },
                "BROKERS",
                input.string("the brokers")?,
            )
        } else {
            return Err(input.expected("TO WEBHOOK or TO KAFKA"));
        }
    };
    let options = input.after("WITH", option_list::uninterpreted)?;
    let mut options = options.unwrap_or_default();
    if options.insert(option.to_owned(), Some(endpoint)).is_some() {
        return Err(Error::invalid(format!(
            "option {option} repeats the endpoint"
        )));
    }
    Ok(ConnectorAction::Create {
        if_exists,
        kind,
        options: ConnectorOptions(options),
    })
}

fn alter(input: &mut TokenReader<'_>) -> Result<AlterConnector, Error> {
    Ok(if input.eat("PAUSE") {
        AlterConnector::Pause
    } else if input.eat("RESUME") {
        AlterConnector::Resume
    } else if input.eat("SET") {
        AlterConnector::Set(ConnectorOptions(option_list::uninterpreted(input)?))
    } else if input.eat("OWNER TO") {
        AlterConnector::Owner(input.user()?)
    } else if input.eat("REPLAY") {
        let partition = topic::clause(input, "PARTITION", 0..=i32::MAX.unsigned_abs())?;
        if !input.is("FROM") {
            return Err(input.expected("FROM"));
        }
        AlterConnector::Replay {
            partition,
            from: topic::start(input)?,
        }
    } else {
        return Err(input.expected("PAUSE, RESUME, SET, OWNER TO or REPLAY"));
    })
}
