//! Parses the parts of `CREATE TABLE … AS` and `CREATE TABLE … (LIKE …)` that an ordinary CREATE TABLE does not have.

use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::create_table::set_primary_key;
use crate::error::Error;
use crate::parse::{check_query_round_trip, checked_query};
use crate::parser_dialect::KalamDialect;
use crate::statement::ColumnSource;
use crate::token_reader::TokenReader;
use crate::type_names::column_type;

/// Returns whether the statement continues with `AS` outside of parentheses.
pub(super) fn has_query(input: &TokenReader<'_>) -> bool {
    let (mut index, mut depth) = (input.parser.index(), 0_usize);
    loop {
        match &input.parser.token_at(index).token {
            Token::EOF => return false,
            Token::RParen if depth == 0 => return false,
            Token::RParen => depth -= 1,
            Token::LParen => depth += 1,
            Token::Word(word)
                if depth == 0
                    && word.quote_style.is_none()
                    && word.value.eq_ignore_ascii_case("AS") =>
            {
                return true;
            }
            _ => {}
        }
        index += 1;
    }
}

/// The optional list before AS: `(id PRIMARY KEY, name)`, or `(a, b, PRIMARY KEY (a, b))`.
#[derive(Default)]
pub(super) struct NameList {
    pub names: Vec<String>,
    pub primary_key: Vec<String>,
}

impl NameList {
    pub fn read(input: &mut TokenReader<'_>) -> Result<Self, Error> {
        let mut list = Self::default();
        if input.eat_token(&Token::LParen) {
            input.comma_separated(|input| list.read_element(input))?;
            input.expect_token(&Token::RParen)?;
        }
        Ok(list)
    }

    fn read_element(&mut self, input: &mut TokenReader<'_>) -> Result<(), Error> {
        if input.eat("PRIMARY KEY") {
            return set_primary_key(&mut self.primary_key, input.column_list()?);
        }
        let name = input.new_name("the name of a column")?;
        if input.eat("PRIMARY KEY") {
            set_primary_key(&mut self.primary_key, vec![name.clone()])?;
        }
        self.names.push(name);
        if matches!(input.token(), Token::Word(_)) {
            return Err(Error::unsupported_with_hint(
                "a column type or constraint in CREATE TABLE … AS",
                "list only the names and the PRIMARY KEY, and use CAST in the query",
            ));
        }
        Ok(())
    }
}

/// Parses `AS query [WITH [NO] DATA]`.
pub(super) fn query(
    input: &mut TokenReader<'_>,
    names: Vec<String>,
) -> Result<ColumnSource, Error> {
    input.expect("AS")?;
    if input.is("TABLE") {
        return Err(Error::unsupported_with_hint(
            "CREATE TABLE … AS TABLE",
            "use AS SELECT * FROM name",
        ));
    }
    let query = checked_query(input)?;
    check_query_round_trip(&query)?;
    let with_data = input.eat("WITH DATA") || !input.eat("WITH NO DATA");
    Ok(ColumnSource::Query {
        query,
        names,
        with_data,
    })
}

/// Parses `(LIKE table [INCLUDING DEFAULTS])`. Returns `None` if a column list follows instead, whose first column may
/// be named `like`.
pub(super) fn like(input: &mut TokenReader<'_>) -> Result<Option<ColumnSource>, Error> {
    let token = |ahead| &input.parser.peek_nth_token_ref(ahead).token;
    let is_like = *token(0) == Token::LParen
        && input.word(1).as_deref() == Some("LIKE")
        && match (token(3), input.word(3).as_deref()) {
            (Token::Period, _) | (_, Some("INCLUDING" | "EXCLUDING")) => true,
            (Token::RParen | Token::Comma, _) => !input.word(2).is_some_and(|word| is_type(&word)),
            _ => false,
        };
    if !is_like {
        return Ok(None);
    }
    input.expect_token(&Token::LParen)?;
    input.expect("LIKE")?;
    let table = input.table("the name of a table")?;
    let with_defaults = input.eat("INCLUDING DEFAULTS");
    if !input.eat_token(&Token::RParen) {
        return Err(Error::unsupported_with_hint(
            "LIKE with further columns or with options other than INCLUDING DEFAULTS",
            "use (LIKE name INCLUDING DEFAULTS) and ALTER TABLE, or edit the result of SHOW CREATE TABLE",
        ));
    }
    Ok(Some(ColumnSource::Like {
        table,
        with_defaults,
    }))
}

fn is_type(word: &str) -> bool {
    let dialect = KalamDialect::default();
    let parser = Parser::new(&dialect).try_with_sql(word);
    let written = parser.and_then(|mut parser| parser.parse_data_type());
    written.is_ok_and(|written| column_type(&written).is_ok())
}
