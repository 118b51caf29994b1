//! Classifies a statement by its keywords. Queries and writes are not parsed here, because the executor does that.

use kalam_link_core::statements::parameter_number;
use kalam_model::DataType;
use kalam_sql::parse::session::{self, SessionStatement};
use kalam_sql::parse::transaction::{TransactionControl, TransactionModes};
use kalam_sql::statement::{ResultColumns, Statement, Write};
use kalam_sql::{PARAMETERS_MAX, ParameterType, code_pieces};

use crate::protocol::error::Error;
use crate::protocol::settings;

/// The way in which a connection runs a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Empty,
    /// The executor runs the statement.
    Execute(Effect),
    Begin(TransactionModes),
    Commit,
    Rollback,
    Control(TransactionControl),
    Use(String),
    Session(SessionStatement),
}

/// The relation of a statement to the connection's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Read,
    /// A write, or a query with FOR UPDATE or FOR SHARE.
    Write,
    /// A statement that runs routines, which may write.
    Call,
    /// A statement such as SHOW TABLES or CONSUME, which runs beside the transaction.
    Independent,
    /// ACK or an administrative statement. A client would lose data if it expected a rollback to undo them.
    OutsideBlock,
    /// DDL or EXECUTE FOR ALL USERS, which makes its transaction a schema transaction.
    Definition,
}

/// A classified statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    pub action: Action,
    /// The command tag without a row count.
    pub keywords: String,
    /// The highest `$n`.
    pub parameters: usize,
}

const WRITES: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];

impl Command {
    pub(crate) fn of(sql: &str) -> Result<Self, Error> {
        let (_, code) = code_pieces(sql);
        let parameters = code
            .iter()
            .copied()
            .filter_map(parameter_number)
            .max()
            .unwrap_or(0);
        if parameters > PARAMETERS_MAX {
            return Err(kalam_sql::Error::TooMany {
                what: "parameters",
                max: PARAMETERS_MAX,
            }
            .into());
        }
        let is_impersonated = word(&code, 0) == "EXECUTE" && word(&code, 1) == "AS";
        let inner = code
            .iter()
            .position(|piece| is_impersonated && *piece == "(")
            .map_or(&code[..], |at| &code[at + 1..]);
        let (effect, keywords) = classify(inner);
        let action = match word(&code, 0).as_str() {
            "" => Action::Empty,
            "SET" | "RESET" | "SHOW" | "DISCARD" | "DEALLOCATE" | "CLOSE" | "UNLISTEN" | "COPY" => {
                match session::parse(sql)? {
                    Some(SessionStatement::Show(name))
                        if name != "all" && !settings::exists(&name) =>
                    {
                        Action::Execute(effect)
                    }
                    Some(statement) => Action::Session(statement),
                    None if effect == Effect::Independent => Action::Execute(effect),
                    None => parse_action(sql)?,
                }
            }
            "BEGIN" | "START" | "COMMIT" | "END" | "ROLLBACK" | "ABORT" | "SAVEPOINT"
            | "RELEASE" | "USE" => parse_action(sql)?,
            // The keywords are not enough. A syntax error is reported later, when the parameters are known.
            _ if effect == Effect::Definition => {
                parse_action(sql).unwrap_or(Action::Execute(effect))
            }
            _ if keywords == "SELECT" && calls_routine(sql, inner) => Action::Execute(Effect::Call),
            _ => Action::Execute(effect),
        };
        Ok(Self {
            action,
            // In a definition, `$1` is an argument of the function, or a tick of the schedule.
            parameters: if is_any(&keywords, &["CREATE FUNCTION", "CREATE SCHEDULE"]) {
                0
            } else {
                parameters
            },
            keywords,
        })
    }

    /// Returns whether the statement is a query or a write.
    pub(crate) const fn is_dml(&self) -> bool {
        matches!(
            self.action,
            Action::Execute(Effect::Read | Effect::Write | Effect::Call)
        )
    }

    /// Returns whether the main statement is an INSERT, UPDATE or DELETE.
    pub(crate) fn is_write(&self) -> bool {
        is_any(&self.keywords, &WRITES)
    }

    /// Returns whether an [independent](Effect::Independent) statement only looks up definitions.
    pub(crate) fn is_lookup(&self) -> bool {
        is_any(&self.keywords, &["ANALYZE", "SHOW", "DESCRIBE", "DESC"])
    }

    /// Returns whether the statement may run in a failed transaction.
    pub(crate) const fn ends_failure(&self) -> bool {
        matches!(
            self.action,
            Action::Empty
                | Action::Commit
                | Action::Rollback
                | Action::Control(TransactionControl::RollbackTo(_))
        )
    }

    /// Returns the words of the tag of CommandComplete, and the number of rows if the tag shows it.
    pub(crate) fn tag(&self, rows: u64) -> (&str, Option<u64>) {
        match self.keywords.as_str() {
            "INSERT" => ("INSERT 0", Some(rows)),
            "CONSUME" => ("SELECT", Some(rows)),
            "CREATE TABLE" if rows > 0 => ("SELECT", Some(rows)),
            verb @ ("SELECT" | "UPDATE" | "DELETE" | "COPY" | "NACK" | "KEEP") => {
                (verb, Some(rows))
            }
            other => (other, None),
        }
    }

    /// Returns the parameter types of a statement without expressions. Only a consumer's statements take numbers.
    pub(crate) fn literal_types(&self, sql: &str) -> Vec<Option<ParameterType>> {
        let mut types = vec![Some(ParameterType::Scalar(DataType::Text)); self.parameters];
        if is_any(&self.keywords, &["CONSUME", "ACK", "NACK", "KEEP"]) {
            for pair in code_pieces(sql)
                .1
                .windows(2)
                .filter(|pair| !is_any(pair[0], &["GROUP", "USER"]))
            {
                if let Some(number @ 1..) = parameter_number(pair[1]) {
                    types[number - 1] = Some(ParameterType::Scalar(DataType::BigInt));
                }
            }
        }
        types
    }
}

/// Returns whether a query may call a stored function. It is parsed only if it has an unknown name before a parenthesis.
fn calls_routine(sql: &str, code: &[&str]) -> bool {
    let mut has_unknown = false;
    for pair in code.windows(2).filter(|pair| pair[1] == "(") {
        let name = pair[0].to_ascii_lowercase();
        if kalam_sql::functions::is_unreserved(name.trim_matches('"')) {
            return true;
        }
        has_unknown |= name.starts_with(|c: char| c.is_alphabetic() || c == '_' || c == '"')
            && !kalam_sql::functions::is_built_in(&name);
    }
    has_unknown && parse_action(sql) == Ok(Action::Execute(Effect::Call))
}

fn parse_action(sql: &str) -> Result<Action, Error> {
    let parsed = kalam_sql::parse(sql)?.pop();
    Ok(match parsed.ok_or(kalam_sql::Error::Empty)?.statement {
        Statement::Begin(modes) => Action::Begin(modes),
        Statement::Commit => Action::Commit,
        Statement::Rollback => Action::Rollback,
        Statement::TransactionControl(control) => Action::Control(control),
        Statement::UseNamespace { name } => Action::Use(name),
        other => Action::Execute(effect_of(&other)),
    })
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn effect_of(statement: &Statement) -> Effect {
    use kalam_sql::statement::StatementKind as K;
    match statement.kind() {
        K::Query(_) => Effect::Read,
        K::Write(Write::Call(_)) => Effect::Call,
        K::Write(_) => Effect::Write,
        K::Utility if statement.properties().columns == ResultColumns::Listing => {
            Effect::Independent
        }
        K::Utility => Effect::OutsideBlock,
        K::Definition | K::Begin | K::End | K::Control | K::Use => Effect::Definition,
    }
}

fn classify(code: &[&str]) -> (Effect, String) {
    let first = word(code, 0);
    match first.as_str() {
        "SELECT" | "VALUES" | "WITH" | "(" => classify_query(code),
        "EXPLAIN" => (Effect::Read, first),
        "INSERT" | "UPDATE" | "DELETE" => (Effect::Write, first),
        "CALL" => (Effect::Call, first),
        "TRUNCATE" => (Effect::Write, "TRUNCATE TABLE".to_owned()),
        "ANALYZE" | "SHOW" | "DESCRIBE" | "DESC" | "CONSUME" | "NACK" | "KEEP" | "SUBSCRIBE"
        | "KILL" => (Effect::Independent, first),
        "ACK" | "UNDO" => (Effect::OutsideBlock, first),
        "EXECUTE" if word(code, 4) == "(" => (Effect::Definition, classify_query(&code[5..]).1),
        "CREATE" | "ALTER" | "DROP" => {
            let object = match word(code, 1).as_str() {
                "USER" | "SHARED" | "STREAM" if word(code, 2) == "TABLE" => word(code, 2),
                "UNIQUE" | "API" | "SAVED" => word(code, 2),
                "OR" => word(code, 3),
                other => other.to_owned(),
            };
            (Effect::Definition, format!("{first} {object}"))
        }
        "DISCARD" | "DEALLOCATE" if word(code, 1) == "ALL" => (Effect::Definition, first + " ALL"),
        _ => (Effect::Definition, first),
    }
}

/// Looks for a locking clause, and for writes inside and after a WITH clause.
fn classify_query(code: &[&str]) -> (Effect, String) {
    let (mut effect, mut depth, has_with) = (Effect::Read, 0_isize, word(code, 0) == "WITH");
    let mut verb = code.first().copied().filter(|first| is_any(first, &WRITES));
    for pair in code.windows(2) {
        depth += isize::from(pair[0] == "(") - isize::from(pair[0] == ")");
        let is_write = has_with && is_any(pair[0], &["(", ")"]) && is_any(pair[1], &WRITES);
        if is_write
            || (is_any(pair[0], &["FOR"]) && is_any(pair[1], &["UPDATE", "SHARE", "NO", "KEY"]))
        {
            effect = Effect::Write;
        }
        if depth == 0 && (is_write || is_any(pair[1], &["SELECT"])) {
            verb.get_or_insert(pair[1]);
        }
    }
    (effect, verb.unwrap_or("SELECT").to_ascii_uppercase())
}

/// Returns a piece in upper case, or an empty string beyond the end.
fn word(code: &[&str], at: usize) -> String {
    code.get(at)
        .map_or_else(String::new, |piece| piece.to_ascii_uppercase())
}

pub(crate) fn is_any(piece: &str, words: &[&str]) -> bool {
    words.iter().any(|word| piece.eq_ignore_ascii_case(word))
}
