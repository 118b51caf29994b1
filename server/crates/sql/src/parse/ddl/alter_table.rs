//! Parses ALTER TABLE.

use sqlparser::ast::{CastKind, Expr};
use sqlparser::tokenizer::Token;

use super::column::{ParsedColumn, column, data_type, default};
use super::create_table::unsupported_element;
use crate::error::Error;
use crate::parse::constraint::{self, ConstraintChange, NewRule};
use crate::parse::option_list;
use crate::statement::{AlterTable, NewOptions, Statement};
use crate::token_reader::{TokenReader, fold};
use crate::type_names::{ColumnType, column_type};

/// The workaround for a change of type that does not widen the column.
pub const TYPE_CHANGE_HINT: &str = "use ADD COLUMN with the new type, copy the values with UPDATE (in a USER table, inside EXECUTE FOR ALL USERS), then use DROP COLUMN and RENAME COLUMN";

/// Parses the rest of `ALTER TABLE`.
pub(crate) fn alter_table(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if input.is("IF EXISTS") {
        return Err(Error::unsupported_with_hint(
            "IF EXISTS in ALTER TABLE",
            "remove IF EXISTS, and run the statement only where the table exists",
        ));
    }
    let table = input.table("the name of a table")?;
    let change = alter_change(input)?;
    if *input.token() == Token::Comma {
        return Err(Error::unsupported_with_hint(
            "more than one change in ALTER TABLE",
            "use one statement for each change",
        ));
    }
    Ok(Statement::AlterTable { table, change })
}

fn alter_change(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if let Some(change) = constraint::change(input)? {
        Ok(AlterTable::Constraint(change))
    } else if input.eat("ADD") {
        add_column(input)
    } else if input.eat("DROP") {
        drop_column(input)
    } else if input.eat("MODIFY") {
        modify_column(input)
    } else if input.eat("RENAME") {
        rename(input)
    } else if input.eat("ALTER") {
        alter_column(input)
    } else if input.is("SET SCHEMA") {
        Err(other_namespace("SET SCHEMA"))
    } else if input.eat("SET TBLPROPERTIES") {
        Ok(AlterTable::SetOptions(option_list::table_properties(
            input,
        )?))
    } else if input.eat("SET ACCESS LEVEL") {
        Ok(AlterTable::SetOptions(NewOptions {
            access_level: Some(option_list::access_level(input)?),
            ..Default::default()
        }))
    } else {
        Err(input.expected(
            "ADD COLUMN, DROP COLUMN, MODIFY COLUMN, RENAME COLUMN, RENAME TO, ALTER COLUMN, SET TBLPROPERTIES or SET ACCESS LEVEL",
        ))
    }
}

fn rename(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if input.eat("TO") {
        let to = input.name("the new name of the table")?;
        if *input.token() == Token::Period {
            return Err(other_namespace("a namespace after RENAME TO"));
        }
        return Ok(AlterTable::RenameTable { to });
    }
    if input.is("CONSTRAINT") && !input.is("CONSTRAINT TO") {
        return Err(Error::unsupported_with_hint(
            "RENAME CONSTRAINT",
            "add the constraint under the new name, and drop the old one",
        ));
    }
    input.eat("COLUMN");
    let from = input.name("the name of a column")?;
    input.expect("TO")?;
    let to = input.new_name("the new name of the column")?;
    Ok(AlterTable::RenameColumn { from, to })
}

fn other_namespace(clause: &str) -> Error {
    Error::unsupported_with_hint(
        clause,
        "a table stays in its namespace: use RENAME TO name, or create a new table and copy the rows with INSERT … SELECT (in a USER table, inside EXECUTE FOR ALL USERS)",
    )
}

fn add_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if !input.eat("COLUMN") {
        if let Some(constraint) = constraint::table_constraint(input)? {
            if matches!(constraint.rule, NewRule::PrimaryKey(_)) {
                return Err(Error::unsupported("ADD PRIMARY KEY"));
            }
            return Ok(AlterTable::Constraint(ConstraintChange::Add(constraint)));
        }
        if let Some(element) = unsupported_element(input) {
            return Err(Error::unsupported(format!("ADD {element}")));
        }
    }
    let if_exists = input.if_not_exists();
    let ParsedColumn { column, is_key } = column(input)?;
    if is_key {
        return Err(Error::unsupported("PRIMARY KEY in ADD COLUMN"));
    }
    if let Some(word @ ("FIRST" | "AFTER")) = input.word(0).as_deref() {
        return Err(Error::unsupported(format!("{word} in ADD COLUMN")));
    }
    Ok(AlterTable::AddColumn { column, if_exists })
}

fn drop_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if !input.eat("COLUMN")
        && let Some(what) = ["PRIMARY KEY", "INDEX"]
            .into_iter()
            .find(|words| input.is(words))
    {
        return Err(Error::unsupported(format!("DROP {what} in ALTER TABLE")));
    }
    let if_exists = input.if_exists();
    let name = input.name("the name of a column")?;
    if let Some(word @ ("CASCADE" | "RESTRICT")) = input.word(0).as_deref() {
        return Err(Error::unsupported(format!("{word} in DROP COLUMN")));
    }
    Ok(AlterTable::DropColumn { name, if_exists })
}

fn modify_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    input.eat("COLUMN");
    let name = input.name("the name of a column")?;
    let (data_type, max_chars) = data_type(input)?;
    let nullable = if input.eat("NOT NULL") {
        Some(false)
    } else if input.eat("NULL") {
        Some(true)
    } else {
        None
    };
    if let Some(word @ ("DEFAULT" | "PRIMARY" | "FIRST" | "AFTER")) = input.word(0).as_deref() {
        return Err(Error::unsupported(format!("{word} in MODIFY COLUMN")));
    }
    Ok(AlterTable::ModifyColumn {
        name,
        data_type,
        max_chars,
        nullable,
    })
}

fn alter_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    input.eat("COLUMN");
    let name = input.name("the name of a column")?;
    if input.eat("SET NOT NULL") {
        Ok(AlterTable::SetNullable {
            name,
            nullable: false,
        })
    } else if input.eat("DROP NOT NULL") {
        Ok(AlterTable::SetNullable {
            name,
            nullable: true,
        })
    } else if input.eat("SET DEFAULT") {
        Ok(AlterTable::SetDefault {
            name,
            default: Some(default(input)?),
        })
    } else if input.eat("DROP DEFAULT") {
        Ok(AlterTable::SetDefault {
            name,
            default: None,
        })
    } else if input.eat("TYPE") || input.eat("SET DATA TYPE") {
        change_type(input, name)
    } else if input.eat("RESTART AFTER") {
        let used = positive_integer(input)?;
        Ok(AlterTable::AdvanceSerial { name, used })
    } else if input.eat("RESTART") {
        let next = restart_number(input)?;
        Ok(AlterTable::RestartSerial { name, next })
    } else {
        Err(input
            .expected("TYPE, SET NOT NULL, DROP NOT NULL, SET DEFAULT, DROP DEFAULT or RESTART"))
    }
}

/// Parses the rest of `ALTER COLUMN name TYPE`.
fn change_type(input: &mut TokenReader<'_>, name: String) -> Result<AlterTable, Error> {
    let (data_type, max_chars) = data_type(input)?;
    let new_type = ColumnType {
        data_type,
        max_chars,
    };
    if input.eat("USING") && !is_plain_conversion(&input.expr()?, &name, new_type) {
        return Err(Error::unsupported_with_hint(
            "USING with an expression other than a cast of the column",
            TYPE_CHANGE_HINT,
        ));
    }
    Ok(AlterTable::ModifyColumn {
        name,
        data_type,
        max_chars,
        nullable: None,
    })
}

/// Returns whether `expr` is the column, or its cast to the new type. Migration tools write such a USING clause.
fn is_plain_conversion(expr: &Expr, column: &str, new_type: ColumnType) -> bool {
    match expr {
        Expr::Identifier(name) => fold(name) == column,
        Expr::Nested(inner) => is_plain_conversion(inner, column, new_type),
        Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            expr: inner,
            data_type,
            array: false,
            format: None,
        } => column_type(data_type) == Ok(new_type) && is_plain_conversion(inner, column, new_type),
        _ => false,
    }
}

/// Parses the `[[WITH] n]` after RESTART.
fn restart_number(input: &mut TokenReader<'_>) -> Result<u64, Error> {
    if !input.eat("WITH") && matches!(input.token(), Token::EOF | Token::RParen) {
        return Ok(1);
    }
    positive_integer(input)
}

fn positive_integer(input: &mut TokenReader<'_>) -> Result<u64, Error> {
    let number = match input.token() {
        Token::Number(digits, false) => digits.parse::<u64>().ok().filter(|number| *number > 0),
        _ => None,
    };
    let number = number.ok_or_else(|| input.expected("a positive integer"))?;
    input.parser.advance_token();
    Ok(number)
}
