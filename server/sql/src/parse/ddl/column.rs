//! Parses a column definition: its name, its type and the clauses that follow.

use kalam_model::DataType;
use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::check_round_trip;
use crate::parser_dialect::call;
use crate::query_allowlist::check_constant;
use crate::statement::NewColumn;
use crate::token_reader::TokenReader;
use crate::type_names::column_type;

/// A column definition, and whether it has an inline PRIMARY KEY.
pub(super) struct ParsedColumn {
    pub column: NewColumn,
    pub is_key: bool,
}

/// Parses `name TYPE clause…` in CREATE TABLE and ADD COLUMN.
pub(super) fn column(input: &mut TokenReader<'_>) -> Result<ParsedColumn, Error> {
    let name = input.new_name("the name of a column")?;
    let (data_type, max_chars) = data_type(input)?;
    let mut clauses = ColumnClauses::default();
    while clauses.read(input)? {}
    let ColumnClauses {
        nullable,
        default,
        is_key,
        is_generated,
    } = clauses;
    if is_key && nullable == Some(true) {
        return Err(Error::invalid(format!(
            "column '{name}' cannot be NULL and PRIMARY KEY"
        )));
    }
    if is_generated && data_type != DataType::BigInt {
        return Err(Error::Invalid {
            message: format!("generated column '{name}' must be BIGINT"),
            hint: Some("generated numbers come from SNOWFLAKE_ID() and need 64 bits"),
        });
    }
    let nullable = nullable.unwrap_or(true) && !is_key;
    Ok(ParsedColumn {
        column: NewColumn {
            name,
            data_type,
            max_chars,
            nullable,
            default,
        },
        is_key,
    })
}

pub(super) fn data_type(input: &mut TokenReader<'_>) -> Result<(DataType, Option<u32>), Error> {
    if !matches!(input.token(), Token::Word(_)) {
        return Err(input.expected("the type of a column"));
    }
    let written = input.parser.parse_data_type();
    let column = column_type(&input.map_parser_error(written)?)?;
    Ok((column.data_type, column.max_chars))
}

/// The clauses that follow a column's type. Each may appear at most once.
#[derive(Default)]
struct ColumnClauses {
    nullable: Option<bool>,
    default: Option<Expr>,
    is_key: bool,
    is_generated: bool,
}

impl ColumnClauses {
    /// Parses one clause. Returns false if no clause follows.
    fn read(&mut self, input: &mut TokenReader<'_>) -> Result<bool, Error> {
        if input.eat("PRIMARY KEY") {
            once(!self.is_key, "PRIMARY KEY")?;
            self.is_key = true;
        } else if input.eat("NOT NULL") {
            once(self.nullable.is_none(), "NULL or NOT NULL")?;
            self.nullable = Some(false);
        } else if input.eat("NULL") {
            once(self.nullable.is_none(), "NULL or NOT NULL")?;
            self.nullable = Some(true);
        } else if input.eat("DEFAULT") {
            self.set_default(default(input)?)?;
        } else if input.eat("AUTO_INCREMENT") || input.eat("AUTOINCREMENT") {
            self.generate()?;
        } else if input.eat("GENERATED") {
            if !input.eat("ALWAYS") {
                input.expect("BY DEFAULT")?;
            }
            input.expect("AS")?;
            input.expect("IDENTITY")?;
            if *input.token() == Token::LParen {
                return Err(Error::unsupported("IDENTITY with options"));
            }
            self.generate()?;
        } else if let Some(clause) = unknown_clause(input) {
            return Err(Error::unsupported(clause));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn generate(&mut self) -> Result<(), Error> {
        self.is_generated = true;
        let name = sqlparser::ast::Ident::new("SNOWFLAKE_ID");
        self.set_default(Expr::Function(call(name.into(), Vec::new())))
    }

    fn set_default(&mut self, default: Expr) -> Result<(), Error> {
        once(self.default.is_none(), "DEFAULT")?;
        self.default = Some(default);
        Ok(())
    }
}

fn once(is_first: bool, clause: &str) -> Result<(), Error> {
    if is_first {
        Ok(())
    } else {
        Err(Error::invalid(format!(
            "{clause} is specified more than once"
        )))
    }
}

pub(super) fn default(input: &mut TokenReader<'_>) -> Result<Expr, Error> {
    let mut expr = input.expr()?;
    check_constant(&mut expr)?;
    check_round_trip(&expr)?;
    Ok(expr)
}

/// Recognizes the column clauses of other databases, so that the error names the clause instead of an unexpected token.
fn unknown_clause(input: &TokenReader<'_>) -> Option<String> {
    const KNOWN: [&str; 14] = [
        "UNIQUE",
        "CHECK",
        "REFERENCES",
        "CONSTRAINT",
        "COLLATE",
        "COMMENT",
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
