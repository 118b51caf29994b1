//! Parses a column definition: its name, its type and the clauses that follow.

use kalam_model::{ColumnType, DataType, DeclaredType};
use sqlparser::ast::{Expr, Ident};
use sqlparser::tokenizer::Token;

use super::sequence;
use crate::error::Error;
use crate::parse::check_round_trip;
use crate::parse::constraint::{NewConstraint, NewRule, column_constraint};
use crate::parser_dialect::call;
use crate::query_allowlist::check_constant;
use crate::query_allowlist::check_expr;
use crate::statement::{NewColumn, NewIdentity};
use crate::token_reader::TokenReader;
use crate::type_names::{array_type, defined_type};

/// A column definition, and whether it has an inline PRIMARY KEY.
pub(super) struct ParsedColumn {
    pub column: NewColumn,
    pub is_key: bool,
}

/// Parses `name TYPE clause…` in CREATE TABLE and ADD COLUMN.
pub(super) fn column(input: &mut TokenReader<'_>) -> Result<ParsedColumn, Error> {
    let name = input.new_name("the name of a column")?;
    let serial = serial_type(input);
    let ColumnType {
        data_type,
        max_chars,
        declared,
    } = match serial {
        Some(data_type) => data_type.into(),
        None => data_type(input)?,
    };
    let mut clauses = ColumnClauses::default();
    while clauses.read(input, &name, data_type)? {}
    if serial.is_some() {
        clauses.use_counter(&name)?;
    }
    if clauses.is_generated {
        clauses.generate(&name, data_type)?;
    } else if clauses.identity.is_some() {
        clauses.use_counter(&name)?;
    }
    once(
        clauses.generation.is_none() || clauses.default.is_none(),
        "DEFAULT or GENERATED",
    )?;
    let ColumnClauses {
        generation,
        nullable,
        default,
        is_key,
        is_generated: _,
        identity,
        is_snowflake_identity,
        constraints,
    } = clauses;
    if is_key && nullable == Some(true) {
        return Err(Error::invalid(format!(
            "column '{name}' cannot be NULL and PRIMARY KEY"
        )));
    }
    let nullable = nullable.unwrap_or(true) && !is_key;
    Ok(ParsedColumn {
        column: NewColumn {
            name,
            data_type,
            max_chars,
            declared,
            nullable,
            default,
            generation,
            is_snowflake_identity,
            identity,
            constraints,
        },
        is_key,
    })
}

/// Parses SMALLSERIAL, SERIAL or BIGSERIAL if it comes next, and returns its integer type.
fn serial_type(input: &mut TokenReader<'_>) -> Option<DataType> {
    let data_type = match input.word(0)?.as_str() {
        "SMALLSERIAL" | "SERIAL2" => DataType::SmallInt,
        "SERIAL" | "SERIAL4" => DataType::Int,
        "BIGSERIAL" | "SERIAL8" => DataType::BigInt,
        _ => return None,
    };
    input.parser.advance_token();
    Some(data_type)
}

pub(super) fn data_type(input: &mut TokenReader<'_>) -> Result<ColumnType, Error> {
    if !matches!(input.token(), Token::Word(_)) {
        return Err(input.expected("the type of a column"));
    }
    // Only a column can be a FILE, because no cast can create a file.
    let column = if input.is("FILE") {
        input.parser.advance_token();
        DataType::File.into()
    } else {
        defined_type(&input.data_type()?)?
    };
    let scalar = column
        .declared
        .as_ref()
        .and_then(DeclaredType::element)
        .unwrap_or(&column);
    if let Some(DeclaredType::WideDecimal { .. }) = scalar.declared {
        input.notices.push(format!(
            "{scalar} is stored as {}: a literal or parameter with more digits is rejected",
            scalar.data_type
        ));
    }
    if input.eat("ARRAY") || *input.token() == Token::LBracket {
        return array_type(column);
    }
    Ok(column)
}

/// The clauses that follow a column's type. Except for constraints, each may appear at most once.
#[derive(Default)]
struct ColumnClauses {
    nullable: Option<bool>,
    default: Option<Expr>,
    generation: Option<Box<Expr>>,
    is_key: bool,
    is_generated: bool,
    is_snowflake_identity: bool,
    identity: Option<NewIdentity>,
    constraints: Vec<NewConstraint>,
}

impl ColumnClauses {
    /// Parses one clause. Returns false if no clause follows.
    fn read(
        &mut self,
        input: &mut TokenReader<'_>,
        column: &str,
        data_type: DataType,
    ) -> Result<bool, Error> {
        if let Some(constraint) = column_constraint(input, column)? {
            let is_key = matches!(constraint.rule, NewRule::PrimaryKey(_));
            once(!(is_key && self.is_key), "PRIMARY KEY")?;
            self.is_key |= is_key;
            if !is_key || constraint.name.is_some() {
                self.constraints.push(constraint);
            }
        } else if input.eat("NOT NULL") {
            once(self.nullable.is_none(), "NULL or NOT NULL")?;
            self.nullable = Some(false);
        } else if input.eat("NULL") {
            once(self.nullable.is_none(), "NULL or NOT NULL")?;
            self.nullable = Some(true);
        } else if input.eat("DEFAULT") {
            self.set_default(default(input)?)?;
            input.sql_version()?;
        } else if input.eat("AUTO_INCREMENT") || input.eat("AUTOINCREMENT") {
            once(!self.is_generated && self.identity.is_none(), "DEFAULT")?;
            self.is_generated = true;
        } else if !input.is("GENERATED ALWAYS AS IDENTITY") && input.eat("GENERATED ALWAYS AS") {
            once(self.generation.is_none(), "GENERATED")?;
            self.generation = Some(generation(input)?.into());
            input.sql_version()?;
        } else if input.eat("GENERATED") {
            let kind = sequence::identity_kind(input)?;
            once(!self.is_generated && self.identity.is_none(), "DEFAULT")?;
            self.is_generated = *input.token() != Token::LParen;
            self.is_snowflake_identity = self.is_generated && data_type == DataType::BigInt;
            self.identity = Some(sequence::identity(input, kind, Some(data_type))?);
        } else if input.is("COMMENT") {
            return Err(Error::unsupported_with_hint(
                "COMMENT in a column definition",
                "use COMMENT ON COLUMN t.c IS 'text'",
            ));
        } else if let Some(clause) = unknown_clause(input) {
            return Err(Error::unsupported(clause));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Sets the default that AUTO_INCREMENT and IDENTITY stand for. Only BIGINT has room for a snowflake id.
    fn generate(&mut self, name: &str, data_type: DataType) -> Result<(), Error> {
        match data_type {
            DataType::BigInt => self.set_default(function("SNOWFLAKE_ID")),
            DataType::SmallInt | DataType::Int => self.use_counter(name),
            _ => Err(Error::invalid(format!(
                "generated column '{name}' must be SMALLINT, INT or BIGINT"
            ))),
        }
    }

    /// Makes the column a serial column, which implies NOT NULL.
    fn use_counter(&mut self, name: &str) -> Result<(), Error> {
        if self.nullable.replace(false) == Some(true) {
            return Err(Error::invalid(format!(
                "serial column '{name}' cannot be NULL"
            )));
        }
        self.set_default(function("nextval"))
    }

    fn set_default(&mut self, default: Expr) -> Result<(), Error> {
        once(self.default.is_none(), "DEFAULT")?;
        self.default = Some(default);
        Ok(())
    }
}

fn function(name: &str) -> Expr {
    Expr::Function(call(Ident::new(name).into(), Vec::new()))
}

pub(crate) fn once(is_first: bool, clause: &str) -> Result<(), Error> {
    if is_first {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "{clause} is specified more than once"
        )))
    }
}

pub(crate) fn default(input: &mut TokenReader<'_>) -> Result<Expr, Error> {
    if sequence::nextval(input)?.is_some() {
        return Err(Error::unsupported_with_hint(
            "a sequence that no column owns",
            sequence::HINT,
        ));
    }
    let mut expr = input.expr()?;
    // A dump qualifies these functions with the schema of their extension.
    if matches!(expr, Expr::Function(_))
        && let Some("uuid_generate_v4()" | "gen_random_uuid()") = expr
            .to_string()
            .to_lowercase()
            .replace('"', "")
            .rsplit('.')
            .next()
    {
        expr = function("gen_random_uuid");
    }
    check_constant(&mut expr)?;
    check_round_trip(&expr)?;
    Ok(expr)
}

/// Parses `(expression) STORED`.
fn generation(input: &mut TokenReader<'_>) -> Result<Expr, Error> {
    input.expect_token(&Token::LParen)?;
    let mut expr = input.expr()?;
    input.expect_token(&Token::RParen)?;
    input.expect("STORED")?;
    check_expr(&mut expr)?;
    check_round_trip(&expr)?;
    Ok(expr)
}

/// Recognizes the column clauses of other databases, so that the error names the clause instead of an unexpected token.
fn unknown_clause(input: &TokenReader<'_>) -> Option<String> {
    const KNOWN: [&str; 9] = [
        "COLLATE",
        "ON UPDATE",
        "CHARACTER SET",
        "STORED",
        "VIRTUAL",
        "AS",
        "IDENTITY",
        "KEY",
        "INVISIBLE",
    ];
    KNOWN
        .into_iter()
        .find(|words| input.is(words))
        .map(|words| format!("{words} in a column definition"))
}
