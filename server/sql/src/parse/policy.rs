//! Parses CREATE POLICY, DROP POLICY and SHOW POLICIES.

mod condition;

use kalam_model::PolicyCommand;
use sqlparser::ast;
use sqlparser::tokenizer::{Span, Token};

pub use condition::{ConditionContext, compile_condition};

use crate::error::Error;
use crate::query_allowlist::check_expr;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::{TokenReader, fold};

/// The maximum length of a policy name. A quoted name may be a whole sentence.
const NAME_BYTES_MAX: usize = 128;

/// A statement that manages row-level security policies.
#[derive(Clone, Debug, PartialEq)]
pub enum PolicyStatement {
    Create(Box<CreatePolicy>),
    Drop {
        name: String,
        table: TableRef,
        if_exists: IfExists,
    },
    Show {
        table: Option<TableRef>,
    },
}

/// A parsed CREATE POLICY statement.
#[derive(Clone, Debug, PartialEq)]
pub struct CreatePolicy {
    pub name: String,
    pub if_exists: IfExists,
    pub table: TableRef,
    pub command: PolicyCommand,
    pub using: Option<ast::Expr>,
    pub check: Option<ast::Expr>,
}

/// Parses a policy statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<PolicyStatement>, Error> {
    Ok(Some(if input.eat("CREATE POLICY") {
        PolicyStatement::Create(Box::new(create(input)?))
    } else if input.eat("DROP POLICY") {
        let (if_exists, name) = (input.if_exists(), name(input)?);
        PolicyStatement::Drop {
            name,
            table: table(input)?,
            if_exists,
        }
    } else if input.eat("SHOW POLICIES") {
        PolicyStatement::Show {
            table: input.shown_table()?,
        }
    } else {
        return Ok(None);
    }))
}

fn create(input: &mut TokenReader<'_>) -> Result<CreatePolicy, Error> {
    let (if_exists, name, table) = (input.if_not_exists(), name(input)?, table(input)?);
    input.eat("AS PERMISSIVE");
    if input.is("AS RESTRICTIVE") {
        return Err(Error::UnsupportedClause {
            clause: "AS RESTRICTIVE".to_owned(),
            hint: Some("add its condition to each policy with AND"),
        });
    }
    let command = command(input)?;
    if input.is("TO") {
        return Err(Error::UnsupportedClause {
            clause: "TO in CREATE POLICY".to_owned(),
            hint: Some(
                "remove it: policies apply to the role `user`, and all other roles bypass them",
            ),
        });
    }
    let (using, check) = (clause(input, "USING")?, clause(input, "WITH CHECK")?);
    input.expect_end()?;
    let problem = match (command, &using, &check) {
        (PolicyCommand::Insert, Some(_), _) | (PolicyCommand::Insert, _, None) => {
            Some("a policy FOR INSERT needs WITH CHECK (…) and cannot have USING")
        }
        (PolicyCommand::Insert, ..) => None,
        (_, None, _) => {
            Some("the policy needs USING (…), which selects the rows that it applies to")
        }
        (PolicyCommand::Select | PolicyCommand::Delete, _, Some(_)) => {
            Some("a policy FOR SELECT or DELETE cannot have WITH CHECK, because no row is written")
        }
        _ => None,
    };
    problem.map_or(Ok(()), |problem| Err(Error::invalid(problem)))?;
    Ok(CreatePolicy {
        name,
        if_exists,
        table,
        command,
        using,
        check,
    })
}

fn name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    let name = match input.token() {
        Token::Word(word) if !input.is("ON") => fold(&word.to_ident(Span::empty())),
        _ => return Err(input.expected("the name of a policy")),
    };
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(Error::invalid(format!(
            "a policy name must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )));
    }
    input.parser.advance_token();
    Ok(name)
}

fn table(input: &mut TokenReader<'_>) -> Result<TableRef, Error> {
    input.expect("ON")?;
    input.table("the name of a table")
}

fn command(input: &mut TokenReader<'_>) -> Result<PolicyCommand, Error> {
    if !input.eat("FOR") {
        return Ok(PolicyCommand::All);
    }
    let command = input.word(0).and_then(|word| word.parse().ok());
    let command = command.ok_or_else(|| input.expected("ALL, SELECT, INSERT, UPDATE or DELETE"))?;
    input.parser.advance_token();
    Ok(command)
}

fn clause(input: &mut TokenReader<'_>, words: &str) -> Result<Option<ast::Expr>, Error> {
    if !input.eat(words) {
        return Ok(None);
    }
    input.expect_token(&Token::LParen)?;
    let mut condition = input.expr()?;
    input.expect_token(&Token::RParen)?;
    check_expr(&mut condition)?;
    Ok(Some(condition))
}
