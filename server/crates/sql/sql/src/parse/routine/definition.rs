//! Parses CREATE FUNCTION and CREATE PROCEDURE.

use std::collections::BTreeSet;

use kalam_model::routine::{
    ArgumentMode, Language, ResultRow, ReturnType, RoutineArgument, RoutineKind, Security,
};
use kalam_model::{Namespace, RoutineDef};
use sqlparser::ast::DataType;
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::Token;

use super::value_type;
use crate::error::Error;
use crate::is_unsized_vector;
use crate::parse::canonical;
use crate::parse::ddl::{COLUMNS_MAX, default, once};
use crate::parse::extension::SUPABASE_SCHEMA;
use crate::statement::TableRef;
use crate::token_reader::TokenReader;

/// The maximum number of arguments, which is the same as in PostgreSQL.
const ARGUMENTS_MAX: usize = 100;

/// The options that only advise PostgreSQL's planner, and never change a result.
const PLANNER_HINTS: [&str; 8] = [
    "IMMUTABLE",
    "STABLE",
    "VOLATILE",
    "LEAKPROOF",
    "NOT LEAKPROOF",
    "PARALLEL SAFE",
    "PARALLEL RESTRICTED",
    "PARALLEL UNSAFE",
];

/// A parsed CREATE FUNCTION or CREATE PROCEDURE statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreateRoutine {
    pub name: TableRef,
    pub replaces: bool,
    pub kind: RoutineKind,
    pub arguments: Vec<RoutineArgument>,
    pub returns: WrittenReturn,
    pub language: Language,
    pub security: Security,
    pub is_strict: bool,
    pub search_path: Option<Namespace>,
    pub body: String,
    /// Whether the body can name tables that do not exist yet.
    pub is_not_valid: bool,
}

/// A RETURNS clause, whose table is not resolved yet.
#[derive(Clone, Debug, PartialEq)]
pub enum WrittenReturn {
    Type(ReturnType),
    RowOf(TableRef),
    RowsOf(TableRef),
}

/// The clauses of ALTER FUNCTION. Each is `None` if the statement leaves it unchanged.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineChange {
    pub security: Option<Security>,
    pub is_strict: Option<bool>,
    pub search_path: Option<Option<Namespace>>,
    /// Whether the statements of the body are checked against the current tables.
    pub validates: bool,
}

/// The clauses after RETURNS, which can come in any order.
#[derive(Default)]
struct Options {
    language: Option<Language>,
    security: Option<Security>,
    is_strict: Option<bool>,
    search_path: Option<Vec<Namespace>>,
    body: Option<String>,
}

pub(super) fn create(
    input: &mut TokenReader<'_>,
    kind: RoutineKind,
    replaces: bool,
) -> Result<CreateRoutine, Error> {
    let (name, arguments) = (
        input.new_object("the name of a routine")?,
        arguments(input)?,
    );
    let returns = match kind {
        _ if arguments.iter().any(|one| !one.mode.is_in()) => {
            WrittenReturn::Type(output_type(input, kind, &arguments)?)
        }
        RoutineKind::Function => returns(input)?,
        RoutineKind::Procedure => WrittenReturn::Type(ReturnType::Void),
    };
    let mut options = Options::default();
    while options.read(input)? {}
    let is_not_valid = input.eat("NOT VALID");
    while options.read(input)? {}
    input.expect_end()?;
    let body = options
        .body
        .ok_or_else(|| input.expected("AS and the body"))?;
    Error::check_count(
        body.len(),
        RoutineDef::BODY_BYTES_MAX,
        "bytes in the body of a routine",
    )?;
    let language = options
        .language
        .ok_or_else(|| input.expected("LANGUAGE sql or LANGUAGE plpgsql"))?;
    if returns == WrittenReturn::Type(ReturnType::Trigger)
        && (language == Language::Sql || !arguments.is_empty())
    {
        return Err(Error::invalid(
            "a trigger function needs LANGUAGE plpgsql, and cannot have arguments",
        ));
    }
    Ok(CreateRoutine {
        name,
        replaces,
        kind,
        arguments,
        returns,
        language,
        security: options.security.unwrap_or_default(),
        is_strict: options.is_strict.unwrap_or_default(),
        search_path: options.search_path.unwrap_or_default().pop(),
        body,
        is_not_valid,
    })
}

pub(super) fn change(input: &mut TokenReader<'_>) -> Result<RoutineChange, Error> {
    let (mut options, validates) = (Options::default(), input.eat("VALIDATE"));
    loop {
        if input.eat("RESET SEARCH_PATH") || input.eat("RESET ALL") {
            options.search_path = Some(Vec::new());
        } else if ["RENAME", "SET SCHEMA", "LANGUAGE", "AS", "RETURN"]
            .iter()
            .any(|words| input.is(words))
        {
            return Err(Error::unsupported_with_hint(
                "changing the name or the body of a routine with ALTER",
                "use CREATE OR REPLACE",
            ));
        } else if !options.read(input)? {
            let Options {
                security,
                is_strict,
                search_path,
                ..
            } = options;
            return Ok(RoutineChange {
                validates,
                security,
                is_strict,
                search_path: search_path.map(|mut names| names.pop()),
            });
        }
    }
}

/// Parses a parenthesized list of arguments, which may be empty.
pub(super) fn arguments(input: &mut TokenReader<'_>) -> Result<Vec<RoutineArgument>, Error> {
    if input.parser.consume_tokens(&[Token::LParen, Token::RParen]) {
        return Ok(Vec::new());
    }
    let arguments = input.parenthesized_list(argument)?;
    Error::check_count(arguments.len(), ARGUMENTS_MAX, "arguments of a routine")?;
    check_unique(arguments.iter().filter_map(|one| one.name.as_ref()))?;
    let inputs = arguments.iter().filter(|one| one.mode != ArgumentMode::Out);
    if !inputs.is_sorted_by_key(|one| one.default.is_some()) {
        return Err(Error::invalid(
            "the arguments after one with a default need defaults too",
        ));
    }
    Ok(arguments)
}

fn argument(input: &mut TokenReader<'_>) -> Result<RoutineArgument, Error> {
    let first_mode = argument_mode(input)?;
    // These words continue an argument that starts with its type.
    let has_name = matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_))
        && !matches!(
            input.word(1).as_deref(),
            Some("DEFAULT" | "PRECISION" | "VARYING" | "WITH" | "WITHOUT")
        );
    let name = has_name
        .then(|| input.name("the name of an argument"))
        .transpose()?;
    let mode = first_mode
        .map_or_else(|| argument_mode(input), |mode| Ok(Some(mode)))?
        .unwrap_or_default();
    let value_type = value_type(input)?;
    let has_default = input.eat("DEFAULT") || input.eat_token(&Token::Eq);
    let default = has_default.then(|| default(input)).transpose()?;
    if has_default && mode == ArgumentMode::Out {
        return Err(Error::invalid("an OUT argument cannot have a default"));
    }
    Ok(RoutineArgument {
        mode,
        name,
        value_type,
        default: default.as_ref().map(canonical),
    })
}

fn argument_mode(input: &mut TokenReader<'_>) -> Result<Option<ArgumentMode>, Error> {
    if input.is("VARIADIC") {
        return Err(Error::unsupported_with_hint("VARIADIC", "pass an array"));
    }
    let modes = [
        ("IN OUT", ArgumentMode::InOut),
        ("INOUT", ArgumentMode::InOut),
        ("IN", ArgumentMode::In),
        ("OUT", ArgumentMode::Out),
    ];
    Ok(modes
        .into_iter()
        .find_map(|(words, mode)| input.eat(words).then_some(mode)))
}

/// Returns the result that OUT arguments form. A function may repeat its type after RETURNS, where SETOF makes it a set.
fn output_type(
    input: &mut TokenReader<'_>,
    kind: RoutineKind,
    arguments: &[RoutineArgument],
) -> Result<ReturnType, Error> {
    let outputs = arguments.iter().filter(|one| !one.mode.is_in());
    let column = |(one, number): (&RoutineArgument, usize)| {
        (
            one.name
                .clone()
                .unwrap_or_else(|| format!("column{number}")),
            one.value_type.clone(),
        )
    };
    let columns = Vec::from_iter(outputs.zip(1..).map(column));
    let row = match (&columns[..], kind) {
        ([(_, only)], RoutineKind::Function) => ResultRow::Scalar(only.clone()),
        _ => ResultRow::Columns(columns),
    };
    if kind == RoutineKind::Procedure || input.is("RETURNS NULL") || !input.eat("RETURNS") {
        return Ok(ReturnType::One(row));
    }
    let is_set = input.eat("SETOF");
    let (matches, expected) = match &row {
        ResultRow::Scalar(only) => (
            !input.is("TABLE") && value_type(input)? == *only,
            only.to_string(),
        ),
        _ => (input.eat("RECORD"), "record".to_owned()),
    };
    if !matches {
        return Err(Error::invalid(format!(
            "the result type must be {expected} because of the OUT arguments"
        )));
    }
    Ok(if is_set {
        ReturnType::Set(row)
    } else {
        ReturnType::One(row)
    })
}

fn check_unique<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(name) => Err(Error::invalid(format!(
            "the name '{name}' is used more than once"
        ))),
        None => Ok(()),
    }
}

fn returns(input: &mut TokenReader<'_>) -> Result<WrittenReturn, Error> {
    input.expect("RETURNS")?;
    Ok(WrittenReturn::Type(if input.eat("VOID") {
        ReturnType::Void
    } else if input.eat("TRIGGER") {
        ReturnType::Trigger
    } else if input.eat("TABLE") {
        let columns = input.parenthesized_list(|input| {
            Ok((input.name("the name of a column")?, value_type(input)?))
        })?;
        Error::check_count(columns.len(), COLUMNS_MAX, "columns in a result")?;
        check_unique(columns.iter().map(|(name, _)| name))?;
        ReturnType::Set(ResultRow::Columns(columns))
    } else if input.is("RECORD") || input.is("SETOF RECORD") {
        return Err(Error::unsupported_with_hint(
            "RETURNS record",
            "use RETURNS TABLE (…), or OUT arguments",
        ));
    } else {
        match (input.eat("SETOF"), names_table(input)) {
            (true, true) => return input.table("a type").map(WrittenReturn::RowsOf),
            (false, true) => return input.table("a type").map(WrittenReturn::RowOf),
            (true, false) => ReturnType::Set(ResultRow::Scalar(value_type(input)?)),
            (false, false) => ReturnType::One(ResultRow::Scalar(value_type(input)?)),
        }
    }))
}

/// Returns whether the next tokens are a name instead of a built-in type, without consuming them.
fn names_table(input: &mut TokenReader<'_>) -> bool {
    let mut is_name = input.parser.peek_nth_token_ref(1).token == Token::Period;
    // The error makes the parser go back.
    let _: Result<(), _> = input.parser.try_parse(|parser| {
        match parser.parse_data_type()? {
            DataType::Array(_) => is_name = false,
            own if is_unsized_vector(&own) => is_name = false,
            own => is_name |= matches!(own, DataType::Custom(_, modifiers) if modifiers.is_empty()),
        }
        Err(ParserError::ParserError(String::new()))
    });
    is_name
}

impl Options {
    /// Parses one clause. Returns false if no clause follows.
    fn read(&mut self, input: &mut TokenReader<'_>) -> Result<bool, Error> {
        if input.eat("LANGUAGE") {
            let name = name_or_string(input, "a language")?;
            let unknown = |_| Error::unsupported_with_hint("this LANGUAGE", "use sql or plpgsql");
            set_once(
                &mut self.language,
                name.parse().map_err(unknown)?,
                "LANGUAGE",
            )?;
        } else if input.eat("AS") {
            set_once(
                &mut self.body,
                input.string("the body between $$ or")?,
                "the body",
            )?;
        } else if input.eat("RETURN") {
            if *self.language.get_or_insert(Language::Sql) != Language::Sql {
                return Err(Error::invalid("RETURN in place of AS needs LANGUAGE sql"));
            }
            set_once(
                &mut self.body,
                format!("SELECT {}", canonical(&input.expr()?)),
                "the body",
            )?;
            return Ok(false);
        } else if input.eat("SECURITY DEFINER") {
            set_once(&mut self.security, Security::Definer, "SECURITY")?;
        } else if input.eat("SECURITY INVOKER") {
            set_once(&mut self.security, Security::Invoker, "SECURITY")?;
        } else if input.eat("STRICT") || input.eat("RETURNS NULL ON NULL INPUT") {
            set_once(&mut self.is_strict, true, "STRICT")?;
        } else if input.eat("CALLED ON NULL INPUT") {
            set_once(&mut self.is_strict, false, "STRICT")?;
        } else if input.eat("SET") {
            set_once(&mut self.search_path, search_path(input)?, "search_path")?;
        } else if input.eat("COST") || input.eat("ROWS") {
            let estimate = input.parser.parse_number_value();
            input.map_parser_error(estimate)?;
        } else if input.is("BEGIN ATOMIC") {
            return Err(Error::unsupported_with_hint(
                "BEGIN ATOMIC",
                "use AS $$ … $$",
            ));
        } else {
            return Ok(PLANNER_HINTS.into_iter().any(|words| input.eat(words)));
        }
        Ok(true)
    }
}

fn set_once<T>(option: &mut Option<T>, value: T, clause: &str) -> Result<(), Error> {
    once(option.replace(value).is_none(), clause)
}

fn name_or_string(input: &mut TokenReader<'_>, what: &str) -> Result<String, Error> {
    match input.token() {
        Token::SingleQuotedString(_) => input.string(what),
        _ => input.name(what),
    }
}

/// Parses the rest of `SET search_path`, and returns at most one namespace. PostgreSQL's own schemas have no tables that a
/// body could read.
fn search_path(input: &mut TokenReader<'_>) -> Result<Vec<Namespace>, Error> {
    let setting = input.name("search_path")?;
    if setting != "search_path" {
        return Err(Error::unsupported_with_hint(
            format!("SET {setting} in a routine"),
            "a routine can set only search_path",
        ));
    }
    if !input.eat("TO") {
        input.expect_token(&Token::Eq)?;
    }
    let names = input.comma_separated(|input| {
        let span = input.parser.peek_token_ref().span;
        let name = name_or_string(input, "the name of a namespace")?;
        if matches!(name.as_str(), "" | "pg_catalog" | "pg_temp") {
            return Ok(None);
        }
        Ok(Some(Namespace::new_for_user(
            &input.alias.namespace(name, span),
        )?))
    })?;
    let mut names = Vec::from_iter(names.into_iter().flatten());
    // The functions and types of extensions are found without a search path.
    if names.len() > 1 {
        names.retain(|name| name.as_str() != SUPABASE_SCHEMA);
    }
    if names.len() > 1 {
        return Err(Error::unsupported_with_hint(
            "a search_path with several namespaces",
            "keep one, and qualify the names from the others",
        ));
    }
    Ok(names)
}
