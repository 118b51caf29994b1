//! Parses TRUNCATE, and rejects PostgreSQL's options that KalamDB does not support by name.

use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::statement::Statement;
use crate::token_reader::TokenReader;

/// Parses a TRUNCATE, starting at the keyword.
pub(super) fn statement(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    const NO_INHERITANCE: &str = "tables have no descendants, so name just the table";
    input.expect("TRUNCATE")?;
    input.eat("TABLE");
    if input.is("ONLY") && matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
        return unsupported("TRUNCATE ONLY", NO_INHERITANCE);
    }
    let table = input.table("the name of a table")?;
    if *input.token() == Token::Mul {
        return unsupported("`*` in TRUNCATE", NO_INHERITANCE);
    }
    if *input.token() == Token::Comma {
        return unsupported(
            "TRUNCATE of several tables",
            "put one TRUNCATE per table between BEGIN and COMMIT",
        );
    }
    if input.is("RESTART IDENTITY") {
        return unsupported(
            "TRUNCATE … RESTART IDENTITY",
            "restart a serial column with ALTER TABLE … ALTER COLUMN … RESTART WITH n",
        );
    }
    // CONTINUE IDENTITY and RESTRICT name PostgreSQL's default behaviour, which is also KalamDB's.
    input.eat("CONTINUE IDENTITY");
    if input.is("CASCADE") {
        return unsupported(
            "TRUNCATE … CASCADE",
            "truncate each table between BEGIN and COMMIT, or use DELETE, which follows ON DELETE CASCADE",
        );
    }
    input.eat("RESTRICT");
    Ok(Statement::Truncate { table })
}

fn unsupported(clause: &str, hint: &'static str) -> Result<Statement, Error> {
    Err(Error::unsupported_with_hint(clause, hint))
}
