//! Parses constraints in CREATE TABLE and ALTER TABLE. The executor resolves their columns and tables.

use kalam_model::{Deferral, OnDelete};
use sqlparser::ast::Expr;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::check_round_trip;
use crate::query_allowlist::check_expr;
use crate::statement::{IfExists, TableRef};
use crate::token_reader::TokenReader;

/// The maximum number of columns in a foreign key, the same as in a primary key.
const COLUMNS_MAX: usize = 16;

/// A constraint as a statement defines it.
#[derive(Clone, Debug, PartialEq)]
pub struct NewConstraint {
    /// `None` if the statement leaves the name to the server.
    pub name: Option<String>,
    pub rule: NewRule,
    /// True with NOT VALID, which exempts the existing rows.
    pub is_not_valid: bool,
}

/// The rule of a new constraint.
#[derive(Clone, Debug, PartialEq)]
pub enum NewRule {
    PrimaryKey(Vec<String>),
    Unique(Vec<String>),
    Check(Box<Expr>),
    ForeignKey(Box<NewForeignKey>),
}

/// A FOREIGN KEY or REFERENCES clause.
#[derive(Clone, Debug, PartialEq)]
pub struct NewForeignKey {
    pub columns: Vec<String>,
    pub parent: TableRef,
    /// Empty if the clause names no columns, which means the parent's primary key.
    pub parent_columns: Vec<String>,
    pub on_delete: NewAction,
    pub on_update: Option<OnDelete>,
    pub deferral: Option<Deferral>,
}

/// A referential action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewAction {
    NoAction,
    Restrict,
    Cascade,
    /// The list is empty for all columns of the foreign key.
    SetNull(Vec<String>),
}

/// The change that an ALTER TABLE makes to the table's constraints.
#[derive(Clone, Debug, PartialEq)]
pub enum ConstraintChange {
    Add(NewConstraint),
    /// `ADD … UNIQUE USING INDEX`, or the same with PRIMARY KEY.
    AddUsingIndex {
        name: Option<String>,
        index: String,
        is_primary_key: bool,
    },
    Drop {
        name: String,
        if_exists: IfExists,
        cascades: bool,
    },
    Rename {
        from: String,
        to: String,
    },
    Validate {
        name: String,
    },
}

/// Parses a table constraint, if one comes next.
pub(crate) fn table_constraint(
    input: &mut TokenReader<'_>,
) -> Result<Option<NewConstraint>, Error> {
    if !is_table_constraint(input) {
        return Ok(None);
    }
    let name = input.after("CONSTRAINT", constraint_name)?;
    let mut rule = if input.eat("PRIMARY KEY") {
        NewRule::PrimaryKey(input.column_list()?)
    } else if input.eat("UNIQUE") {
        null_treatment(input)?;
        NewRule::Unique(input.column_list()?)
    } else if input.eat("CHECK") {
        check(input)?
    } else if input.eat("FOREIGN KEY") {
        let columns = input.column_list()?;
        input.expect("REFERENCES")?;
        references(input, columns)?
    } else {
        return Err(input.expected("PRIMARY KEY, UNIQUE, CHECK or FOREIGN KEY"));
    };
    timing(input, &mut rule)?;
    let can_skip_rows = matches!(rule, NewRule::Check(..) | NewRule::ForeignKey(_));
    Ok(Some(NewConstraint {
        name,
        rule,
        is_not_valid: can_skip_rows && input.eat("NOT VALID"),
    }))
}

/// Parses a constraint in the definition of `column`, if one comes next.
pub(crate) fn column_constraint(
    input: &mut TokenReader<'_>,
    column: &str,
) -> Result<Option<NewConstraint>, Error> {
    let name = input.after("CONSTRAINT", constraint_name)?;
    let columns = || vec![column.to_owned()];
    let mut rule = if input.eat("PRIMARY KEY") {
        NewRule::PrimaryKey(columns())
    } else if input.eat("UNIQUE") {
        null_treatment(input)?;
        NewRule::Unique(columns())
    } else if input.eat("CHECK") {
        check(input)?
    } else if input.eat("REFERENCES") {
        references(input, columns())?
    } else if let Some(name) = name.as_ref().filter(|_| input.is("NOT NULL")) {
        input
            .notices
            .push(format!("the name '{name}' of NOT NULL is not stored"));
        return Ok(None);
    } else if name.is_some() {
        return Err(input.expected("PRIMARY KEY, UNIQUE, CHECK or REFERENCES"));
    } else {
        return Ok(None);
    };
    timing(input, &mut rule)?;
    Ok(Some(NewConstraint {
        name,
        rule,
        is_not_valid: false,
    }))
}

/// Parses `DROP CONSTRAINT`, `VALIDATE CONSTRAINT` or `ADD … USING INDEX` in ALTER TABLE, if one comes next.
pub(crate) fn change(input: &mut TokenReader<'_>) -> Result<Option<ConstraintChange>, Error> {
    let is_using_index = |at| {
        input.word(at).as_deref() == Some("USING") && input.word(at + 1).as_deref() == Some("INDEX")
    };
    let uses_index = input.is("ADD") && (2..=5).any(is_using_index);
    if input.eat("DROP CONSTRAINT") {
        let if_exists = input.if_exists();
        let name = constraint_name(input)?;
        let cascades = !input.eat("RESTRICT") && input.eat("CASCADE");
        Ok(Some(ConstraintChange::Drop {
            name,
            if_exists,
            cascades,
        }))
    } else if uses_index {
        add_using_index(input).map(Some)
    } else if input.eat("VALIDATE CONSTRAINT") {
        let name = constraint_name(input)?;
        Ok(Some(ConstraintChange::Validate { name }))
    } else {
        Ok(None)
    }
}

fn add_using_index(input: &mut TokenReader<'_>) -> Result<ConstraintChange, Error> {
    input.expect("ADD")?;
    let name = input.after("CONSTRAINT", constraint_name)?;
    let is_primary_key = input.eat("PRIMARY KEY");
    input.expect(if is_primary_key {
        "USING INDEX"
    } else {
        "UNIQUE USING INDEX"
    })?;
    let index = input.truncated_name("the name of an index")?;
    Ok(ConstraintChange::AddUsingIndex {
        name,
        index,
        is_primary_key,
    })
}

/// Parses the rest of `RENAME CONSTRAINT`.
pub(crate) fn rename(input: &mut TokenReader<'_>) -> Result<ConstraintChange, Error> {
    let from = constraint_name(input)?;
    input.expect("TO")?;
    Ok(ConstraintChange::Rename {
        from,
        to: constraint_name(input)?,
    })
}

/// Returns whether a table constraint comes next. A column may be named after one of its keywords, but is then followed
/// by a type.
fn is_table_constraint(input: &TokenReader<'_>) -> bool {
    let has_parenthesis = |n| input.parser.peek_nth_token_ref(n).token == Token::LParen;
    let at = if input.is("CONSTRAINT") { 2 } else { 0 };
    match (input.word(at).as_deref(), input.word(at + 1).as_deref()) {
        (Some("UNIQUE"), Some("NULLS")) | (Some("FOREIGN"), Some("KEY")) => true,
        (Some("PRIMARY"), Some("KEY")) => at == 0 || has_parenthesis(at + 2),
        (Some("UNIQUE" | "CHECK"), _) => has_parenthesis(at + 1),
        _ => false,
    }
}

fn constraint_name(input: &mut TokenReader<'_>) -> Result<String, Error> {
    input.truncated_name("the name of a constraint")
}

fn null_treatment(input: &mut TokenReader<'_>) -> Result<(), Error> {
    if input.is("NULLS NOT DISTINCT") {
        return Err(Error::unsupported_with_hint(
            "NULLS NOT DISTINCT",
            "make the columns NOT NULL, with a default that stands for a missing value",
        ));
    }
    input.eat("NULLS DISTINCT");
    Ok(())
}

fn check(input: &mut TokenReader<'_>) -> Result<NewRule, Error> {
    input.expect_token(&Token::LParen)?;
    let mut condition = input.expr()?;
    input.expect_token(&Token::RParen)?;
    check_expr(&mut condition)?;
    check_round_trip(&condition)?;
    input.sql_version()?;
    Ok(NewRule::Check(Box::new(condition)))
}

/// Parses the rest of a REFERENCES clause.
fn references(input: &mut TokenReader<'_>, columns: Vec<String>) -> Result<NewRule, Error> {
    let parent = input.table("the name of a table")?;
    let parent_columns = input.optional_column_list()?;
    Error::check_count(
        columns.len().max(parent_columns.len()),
        COLUMNS_MAX,
        "columns in a foreign key",
    )?;
    if input.is("MATCH FULL") || input.is("MATCH PARTIAL") {
        return Err(Error::unsupported_with_hint(
            "MATCH FULL or MATCH PARTIAL",
            "remove the clause, and add CHECK ((a IS NULL) = (b IS NULL))",
        ));
    }
    input.eat("MATCH SIMPLE");
    let mut on_update = input.after("ON UPDATE", action)?;
    let on_delete = input.after("ON DELETE", action)?;
    if on_update.is_none() {
        on_update = input.after("ON UPDATE", action)?;
    }
    Ok(NewRule::ForeignKey(Box::new(NewForeignKey {
        columns,
        parent,
        parent_columns,
        on_delete: on_delete.unwrap_or(NewAction::NoAction),
        deferral: None,
        on_update: match on_update {
            None | Some(NewAction::NoAction) => None,
            Some(NewAction::Restrict) => Some(OnDelete::Restrict),
            Some(NewAction::Cascade) => Some(OnDelete::Cascade),
            Some(NewAction::SetNull(_)) => Some(OnDelete::SetNull(Vec::new())),
        },
    })))
}

fn action(input: &mut TokenReader<'_>) -> Result<NewAction, Error> {
    if input.eat("NO ACTION") {
        Ok(NewAction::NoAction)
    } else if input.eat("RESTRICT") {
        Ok(NewAction::Restrict)
    } else if input.eat("CASCADE") {
        Ok(NewAction::Cascade)
    } else if input.eat("SET NULL") {
        input.optional_column_list().map(NewAction::SetNull)
    } else if input.is("SET DEFAULT") {
        Err(Error::unsupported_with_hint(
            "SET DEFAULT in a foreign key",
            "use SET NULL, or update the referencing rows in the transaction that deletes the row",
        ))
    } else {
        Err(input.expected("NO ACTION, RESTRICT, CASCADE or SET NULL"))
    }
}

/// Parses the clauses that say when a constraint is checked.
fn timing(input: &mut TokenReader<'_>, rule: &mut NewRule) -> Result<(), Error> {
    let is_deferrable = !input.eat("NOT DEFERRABLE") && input.eat("DEFERRABLE");
    let deferral = if !input.eat("INITIALLY IMMEDIATE") && input.eat("INITIALLY DEFERRED") {
        Some(Deferral::InitiallyDeferred)
    } else {
        is_deferrable.then_some(Deferral::InitiallyImmediate)
    };
    match rule {
        NewRule::ForeignKey(key) => key.deferral = deferral,
        _ if deferral.is_none() => {}
        _ => {
            return Err(Error::unsupported_with_hint(
                "DEFERRABLE on another constraint than a foreign key",
                "send BEGIN … COMMIT as one request, which checks unique values at its end",
            ));
        }
    }
    Ok(())
}
