//! Parses CREATE, ALTER and DROP of sinks, sources and schedules. `kalam-connectors` validates their options.

use std::collections::BTreeMap;
use std::fmt;

use kalam_model::connector::{Direction, Timing};
use kalam_model::topic::StartPosition;

use super::{option_list, topic};
use crate::code_pieces;
use crate::error::Error;
use crate::functions::Interval;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

/// The first keywords of the statements that a schedule can run.
const SCHEDULED: [&str; 8] = [
    "INSERT", "UPDATE", "DELETE", "TRUNCATE", "WITH", "CALL", "DO", "SELECT",
];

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
    WebhookSink {
        topic: TableRef,
    },
    KafkaSink {
        topic: TableRef,
    },
    KafkaSource {
        table: TableRef,
        owner: String,
    },
    /// [`scheduled_text`] returns the statement.
    Schedule {
        timing: Option<Timing>,
        /// Whether a cron pattern is followed by `AT TIME ZONE 'UTC'`.
        names_zone: bool,
        topic: Option<TableRef>,
    },
}

/// The change that ALTER makes.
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

/// Returns the statement of a valid CREATE SCHEDULE as it was written, without a final comment.
#[must_use]
pub fn scheduled_text(create: &str) -> Option<&str> {
    let (starts, code) = code_pieces(create);
    let is_verb = |word: &str| SCHEDULED.iter().any(|verb| word.eq_ignore_ascii_case(verb));
    let at = code
        .windows(2)
        .position(|pair| pair[0].eq_ignore_ascii_case("AS") && is_verb(pair[1]))?;
    let last = code.iter().rposition(|piece| *piece != ";")?;
    create.get(starts[at + 1]..starts[last] + code[last].len())
}

/// Parses a connector statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<ConnectorStatement>, Error> {
    let Some(verb) = ["CREATE", "ALTER", "DROP"]
        .into_iter()
        .find(|verb| input.is(verb))
    else {
        return Ok(None);
    };
    let Some(direction) = [Direction::Sink, Direction::Source, Direction::Schedule]
        .into_iter()
        .find(|direction| input.eat(&format!("{verb} {}", direction.as_str())))
    else {
        return Ok(None);
    };
    let what = if direction == Direction::Schedule {
        "the name of a schedule"
    } else {
        input.redact_errors();
        "the name of a connector"
    };
    let (name, action) = match verb {
        "CREATE" => {
            let if_exists = input.if_not_exists();
            (
                input.new_object(what)?,
                create(input, direction, if_exists)?,
            )
        }
        "ALTER" => (input.table(what)?, ConnectorAction::Alter(alter(input)?)),
        _ => {
            let if_exists = input.if_exists();
            (input.table(what)?, ConnectorAction::Drop(if_exists))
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
    if direction == Direction::Schedule {
        return create_schedule(input, if_exists);
    }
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

fn create_schedule(
    input: &mut TokenReader<'_>,
    if_exists: IfExists,
) -> Result<ConnectorAction, Error> {
    let timing = match input.after("EVERY", every)? {
        None => input.after("CRON", |input| {
            input.string("a cron pattern").map(Timing::Cron)
        })?,
        every => every,
    };
    let names_zone = matches!(timing, Some(Timing::Cron(_))) && input.eat("AT TIME ZONE");
    if names_zone && !input.string("a time zone")?.eq_ignore_ascii_case("UTC") {
        return Err(Error::invalid_with_hint(
            "the time zone of a cron pattern must be 'UTC'",
            "convert the pattern's hours to UTC, and write AT TIME ZONE 'UTC'",
        ));
    }
    let topic = input.after("FROM TOPIC", |input| input.table("the name of a topic"))?;
    if timing.is_none() && topic.is_none() {
        return Err(input.expected("EVERY, CRON or FROM TOPIC"));
    }
    let options = input.after("WITH", option_list::uninterpreted)?;
    input.expect("AS")?;
    // The keyword is checked first, so that nesting cannot exhaust the stack.
    let is_allowed = SCHEDULED.iter().any(|verb| input.is(verb));
    let inner = is_allowed.then(|| super::statement(input)).transpose()?;
    if !inner.is_some_and(|inner| inner.as_write().is_some() && inner.returning().is_empty()) {
        return Err(Error::invalid_with_hint(
            "a schedule runs one write or call, without RETURNING",
            "use INSERT, UPDATE, DELETE, TRUNCATE, CALL, or a DO block without DDL",
        ));
    }
    Ok(ConnectorAction::Create {
        if_exists,
        kind: NewConnector::Schedule {
            timing,
            names_zone,
            topic,
        },
        options: ConnectorOptions(options.unwrap_or_default()),
    })
}

fn every(input: &mut TokenReader<'_>) -> Result<Timing, Error> {
    const MICROS_MIN: i64 = 1_000_000;
    let text = input.string("an interval")?;
    let fixed = Interval::parse(&text).filter(|interval| interval.months == 0);
    match fixed.map(Interval::fixed_micros) {
        Some(Ok(micros @ MICROS_MIN..)) => Ok(Timing::Every { text, micros }),
        _ => Err(Error::invalid_with_hint(
            "EVERY needs a fixed interval of at least one second, such as '5 minutes'",
            "for months and years, use CRON",
        )),
    }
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
