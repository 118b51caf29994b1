//! Parses topic statements: DDL, and CONSUME, ACK, NACK and KEEP for consumers.

use std::ops::RangeInclusive;
use std::time::Duration;

use kalam_model::topic::{
    AckedOffsets, GroupName, Incarnation, Operation, Payload, Resolution, StartPosition, TopicDef,
};
use kalam_model::{SqlVersion, TableDef, Timestamp};
use serde::{Deserialize, Serialize};
use sqlparser::tokenizer::Token;

use crate::changed_constructs::with_parentheses;
use crate::error::Error;
use crate::expr::{ColumnScope, compile_stored};
use crate::parse::option_list::{self, HOURS_MAX};
use crate::parse::{canonical, check_round_trip, parse_expr};
use crate::predicate::Predicate;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

pub const LIMIT_DEFAULT: usize = 100;
/// The maximum number of messages in one result, and of offsets in one statement.
pub const LIMIT_MAX: usize = 10_000;
pub const WAIT_SECONDS_MAX: u32 = 300;
/// The lease duration of a message, unless the consumer extends the lease with KEEP.
pub const KEEP_SECONDS_DEFAULT: u32 = 60;
/// The maximum lease of KEEP and the maximum delay of NACK.
const HOLD_SECONDS_MAX: u32 = 3_600;
/// The maximum size of a source's condition, which the single writer thread evaluates for every row.
const CONDITION_BYTES_MAX: usize = 4 << 10;

/// The highest attempt limit of a consumer group.
const ATTEMPTS_MAX: u32 = 1_000_000;
/// The length at which the error of a failed message is truncated.
const ERROR_BYTES_MAX: usize = 1 << 10;

/// A statement that manages or consumes a topic.
#[derive(Clone, Debug, PartialEq)]
pub enum TopicStatement {
    Create {
        topic: TableRef,
        if_exists: IfExists,
        partitions: u16,
        retention_hours: Option<u32>,
    },
    Alter {
        topic: TableRef,
        change: AlterTopic,
    },
    /// `ALTER TOPIC … RETRY FAILED` and `DROP FAILED`.
    ResolveFailed {
        topic: TableRef,
        what: ResolveFailed,
    },
    Clear {
        topic: TableRef,
    },
    Drop {
        topic: TableRef,
        if_exists: IfExists,
    },
    Show,
    Consume {
        topic: TableRef,
        consume: Consume,
    },
    /// ACK, NACK and KEEP.
    Report {
        topic: TableRef,
        target: ReportTarget,
        report: Report,
    },
}

/// The change that an ALTER TOPIC makes.
#[derive(Clone, Debug, PartialEq)]
pub enum AlterTopic {
    AddSource {
        table: TableRef,
        operation: Operation,
        /// The SQL text of the WHERE clause, for [`bind_condition`].
        condition: Option<String>,
        options: SourceOptions,
    },
    DropSource {
        table: TableRef,
        operation: Operation,
    },
    SetRetention {
        /// `None` for DEFAULT.
        hours: Option<u32>,
    },
    DropGroup {
        group: GroupName,
    },
    SetAttemptsMax {
        group: GroupName,
        /// `None` for UNLIMITED.
        attempts: Option<u32>,
    },
}

/// The options after WITH in ADD SOURCE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceOptions {
    pub payload: Payload,
    /// The name of a column.
    pub ordering_key: Option<String>,
}

/// The clauses of RETRY FAILED and DROP FAILED.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolveFailed {
    pub resolution: Resolution,
    pub group: GroupName,
    /// The partition, or `None` for all partitions.
    pub partition: Option<u16>,
    /// The offsets, or `None` for all failed messages.
    pub offsets: Option<Vec<u64>>,
}

/// The clauses of a CONSUME statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consume {
    /// The consumer group. Without one, messages are read but not leased.
    pub group: Option<GroupName>,
    /// The partition, or `None` for all partitions.
    pub partition: Option<u16>,
    pub start: StartPosition,
    pub limit: usize,
    pub is_one_per_user: bool,
    pub wait: Duration,
}

/// The consumer group and partition that an ACK, NACK or KEEP refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportTarget {
    pub group: GroupName,
    pub partition: u16,
    /// The incarnation that CONSUME returned with the messages.
    pub incarnation: Option<Incarnation>,
}

/// A consumer's report on leased messages: acknowledge them, nack them or extend their lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    Ack(AckedOffsets),
    Nack {
        offsets: Vec<u64>,
        delay_seconds: u32,
        /// Whether the worker has not started on the messages, so that the delivery does not count as an attempt.
        #[serde(default)]
        is_unhandled: bool,
    },
    Keep {
        offsets: Vec<u64>,
        seconds: u32,
    },
    /// `ACK … FAILED`.
    Fail {
        offsets: Vec<u64>,
        error: String,
    },
}

/// Compiles a topic source's condition for this version of its table.
pub fn bind_condition(condition: &str, table: &TableDef) -> Result<Predicate, Error> {
    let ast = parse_expr(condition)?;
    let compiled = compile_stored(&ast, &ColumnScope::Table { table, alias: None });
    if let Some(function) = compiled.ok().and_then(|expr| expr.unportable_function()) {
        return Err(Error::unsupported_with_hint(
            format!("{function}() in the WHERE clause of a source"),
            "its result can differ between servers: store the result in a column, or filter in the consumer",
        ));
    }
    Predicate::bind_stored(&ast, table).map_err(|error| match error {
        Error::NeedsPlanner(shown) => Error::invalid(format!(
            "{shown} cannot be evaluated in the WHERE clause of a source"
        )),
        other => other,
    })
}

/// Parses a topic statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<TopicStatement>, Error> {
    Ok(Some(if input.eat("CREATE TOPIC") {
        create(input)?
    } else if input.eat("ALTER TOPIC") {
        let topic = topic(input)?;
        match resolve_failed(input)? {
            Some(what) => TopicStatement::ResolveFailed { topic, what },
            None => TopicStatement::Alter {
                topic,
                change: change(input)?,
            },
        }
    } else if input.eat("CLEAR TOPIC") {
        TopicStatement::Clear {
            topic: topic(input)?,
        }
    } else if input.eat("DROP TOPIC") {
        TopicStatement::Drop {
            if_exists: input.if_exists(),
            topic: topic(input)?,
        }
    } else if input.eat("SHOW TOPICS") {
        TopicStatement::Show
    } else if input.eat("CONSUME") {
        input.expect("FROM")?;
        TopicStatement::Consume {
            topic: topic(input)?,
            consume: consume(input)?,
        }
    } else if input.eat("ACK") {
        report_statement(input, ack)?
    } else if input.eat("NACK") {
        report_statement(input, nack)?
    } else if input.eat("KEEP") {
        report_statement(input, keep)?
    } else {
        return Ok(None);
    }))
}

fn create(input: &mut TokenReader<'_>) -> Result<TopicStatement, Error> {
    Ok(TopicStatement::Create {
        if_exists: input.if_not_exists(),
        topic: input.new_object("the name of a topic")?,
        partitions: clause(input, "PARTITIONS", 1..=TopicDef::PARTITIONS_MAX)?.unwrap_or(1),
        retention_hours: clause(input, "RETENTION_HOURS", 1..=HOURS_MAX)?,
    })
}

fn change(input: &mut TokenReader<'_>) -> Result<AlterTopic, Error> {
    if input.eat("ADD SOURCE") {
        let (table, operation) = (input.table("the name of a table")?, operation(input)?);
        let condition = input.after("WHERE", condition)?;
        Ok(AlterTopic::AddSource {
            table,
            operation,
            condition,
            options: input
                .after("WITH", option_list::source_options)?
                .unwrap_or_default(),
        })
    } else if input.eat("DROP SOURCE") {
        Ok(AlterTopic::DropSource {
            table: input.table("the name of a table")?,
            operation: operation(input)?,
        })
    } else if input.eat("SET RETENTION_HOURS") {
        let hours = match input.eat("DEFAULT") {
            true => None,
            false => Some(number(input, "RETENTION_HOURS", 1..=HOURS_MAX)?),
        };
        Ok(AlterTopic::SetRetention { hours })
    } else if input.eat("DROP GROUP") {
        Ok(AlterTopic::DropGroup {
            group: group(input)?,
        })
    } else if input.eat("SET MAX_ATTEMPTS") {
        let attempts = match input.eat("UNLIMITED") {
            true => None,
            false => Some(number(input, "MAX_ATTEMPTS", 1..=ATTEMPTS_MAX)?),
        };
        input.expect("FOR GROUP")?;
        let group = group(input)?;
        Ok(AlterTopic::SetAttemptsMax { group, attempts })
    } else {
        Err(input.expected(
            "ADD SOURCE, DROP SOURCE, SET RETENTION_HOURS, SET MAX_ATTEMPTS, RETRY FAILED, DROP FAILED or DROP GROUP",
        ))
    }
}

fn resolve_failed(input: &mut TokenReader<'_>) -> Result<Option<ResolveFailed>, Error> {
    let resolution = if input.eat("RETRY FAILED") {
        Resolution::Retry
    } else if input.eat("DROP FAILED") {
        Resolution::Drop
    } else {
        return Ok(None);
    };
    input.expect("FOR GROUP")?;
    let (group, partition) = (group(input)?, partition(input)?);
    let offsets = input.is("OFFSETS").then(|| offsets(input)).transpose()?;
    Ok(Some(ResolveFailed {
        resolution,
        group,
        // As in ACK, offsets without a partition are those of partition 0.
        partition: partition.or(offsets.as_ref().map(|_| 0)),
        offsets,
    }))
}

fn operation(input: &mut TokenReader<'_>) -> Result<Operation, Error> {
    input.expect("ON")?;
    let found = [Operation::Insert, Operation::Update, Operation::Delete]
        .into_iter()
        .find(|operation| input.eat(operation.as_str()));
    found.ok_or_else(|| input.expected("INSERT, UPDATE or DELETE"))
}

fn condition(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let mut expr = input.expr()?;
    crate::query_allowlist::check_expr(&mut expr)?;
    check_round_trip(&expr)?;
    let text = canonical(&expr);
    Error::check_count(
        text.len(),
        CONDITION_BYTES_MAX,
        "bytes in the WHERE clause of a source",
    )?;
    Ok(match input.sql_version()? {
        SqlVersion::V1 => with_parentheses(&text).unwrap_or(text),
        _ => text,
    })
}

fn consume(input: &mut TokenReader<'_>) -> Result<Consume, Error> {
    let group = input.after("GROUP", group)?;
    let consume = Consume {
        partition: partition(input)?,
        start: match input.is("FROM") {
            true => start(input)?,
            false => StartPosition::default_for(group.as_ref()),
        },
        group,
        limit: clause(input, "LIMIT", 1..=LIMIT_MAX)?.unwrap_or(LIMIT_DEFAULT),
        is_one_per_user: input.eat("ONE PER USER"),
        wait: Duration::from_secs(
            clause(input, "WAIT", 0..=WAIT_SECONDS_MAX)?.map_or(0, u64::from),
        ),
    };
    if consume.is_one_per_user && consume.group.is_none() {
        return Err(Error::invalid("ONE PER USER needs a GROUP"));
    }
    Ok(consume)
}

pub(super) fn start(input: &mut TokenReader<'_>) -> Result<StartPosition, Error> {
    if !input.eat("FROM") || input.eat("LATEST") {
        Ok(StartPosition::Latest)
    } else if input.eat("EARLIEST") {
        Ok(StartPosition::Earliest)
    } else if matches!(input.token(), Token::Number(..)) {
        offset(input).map(StartPosition::Offset)
    } else {
        Err(input.expected("LATEST, EARLIEST or an offset"))
    }
}

/// Parses the clauses that ACK, NACK and KEEP share, and then calls `rest`.
fn report_statement(
    input: &mut TokenReader<'_>,
    rest: fn(&mut TokenReader<'_>) -> Result<Report, Error>,
) -> Result<TopicStatement, Error> {
    let topic = topic(input)?;
    input.expect("GROUP")?;
    Ok(TopicStatement::Report {
        topic,
        target: ReportTarget {
            group: group(input)?,
            partition: partition(input)?.unwrap_or(0),
            incarnation: clause(input, "INCARNATION", 0..=i64::MAX)?
                .map(|number| Incarnation(Timestamp(number))),
        },
        report: rest(input)?,
    })
}

fn ack(input: &mut TokenReader<'_>) -> Result<Report, Error> {
    if input.eat("UPTO OFFSET") {
        return Ok(Report::Ack(AckedOffsets::UpTo(offset(input)?)));
    } else if !input.is("OFFSETS") {
        return Err(input.expected("UPTO OFFSET or OFFSETS"));
    }
    let offsets = offsets(input)?;
    let error = input.after("FAILED", |input| input.string("an error message"))?;
    Ok(match error {
        Some(mut error) => {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
            Report::Fail { offsets, error }
        }
        None => Report::Ack(AckedOffsets::Offsets(offsets)),
    })
}

fn nack(input: &mut TokenReader<'_>) -> Result<Report, Error> {
    Ok(Report::Nack {
        offsets: offsets(input)?,
        delay_seconds: clause(input, "DELAY", 0..=HOLD_SECONDS_MAX)?.unwrap_or(0),
        is_unhandled: input.eat("UNHANDLED"),
    })
}

fn keep(input: &mut TokenReader<'_>) -> Result<Report, Error> {
    Ok(Report::Keep {
        offsets: offsets(input)?,
        seconds: clause(input, "FOR", 1..=HOLD_SECONDS_MAX)?.unwrap_or(KEEP_SECONDS_DEFAULT),
    })
}

/// Parses `OFFSETS (…)`, sorted and deduplicated.
fn offsets(input: &mut TokenReader<'_>) -> Result<Vec<u64>, Error> {
    input.expect("OFFSETS")?;
    let mut offsets = input.parenthesized_list(offset)?;
    Error::check_count(offsets.len(), LIMIT_MAX, "offsets")?;
    offsets.sort_unstable();
    offsets.dedup();
    Ok(offsets)
}

fn offset(input: &mut TokenReader<'_>) -> Result<u64, Error> {
    number(input, "an offset", 0..=i64::MAX.unsigned_abs())
}

fn topic(input: &mut TokenReader<'_>) -> Result<TableRef, Error> {
    input.table("the name of a topic")
}

fn group(input: &mut TokenReader<'_>) -> Result<GroupName, Error> {
    GroupName::new(input.string("the name of a group")?)
        .map_err(|error| Error::invalid(error.to_string()))
}

fn partition(input: &mut TokenReader<'_>) -> Result<Option<u16>, Error> {
    clause(input, "PARTITION", 0..=TopicDef::PARTITIONS_MAX - 1)
}

/// Parses `word n`, if that keyword comes next.
pub(super) fn clause<N: Integer>(
    input: &mut TokenReader<'_>,
    word: &str,
    allowed: RangeInclusive<N>,
) -> Result<Option<N>, Error> {
    input.after(word, |input| number(input, word, allowed))
}

pub(super) fn number<N: Integer>(
    input: &mut TokenReader<'_>,
    what: &str,
    allowed: RangeInclusive<N>,
) -> Result<N, Error> {
    let number = match input.token() {
        Token::Number(digits, false) => digits.parse().ok(),
        _ => None,
    };
    let Some(number) = number.filter(|number| allowed.contains(number)) else {
        let (low, high) = allowed.into_inner();
        return Err(input.expected(&format!("an integer from {low} to {high} for {what}")));
    };
    input.parser.advance_token();
    Ok(number)
}

/// The integer types that these statements parse.
pub(super) trait Integer: std::str::FromStr + std::fmt::Display + PartialOrd {}

impl<N: std::str::FromStr + std::fmt::Display + PartialOrd> Integer for N {}
