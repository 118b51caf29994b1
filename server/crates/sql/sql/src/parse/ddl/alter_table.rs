//! Parses ALTER TABLE.

use kalam_model::ColumnType;
use sqlparser::ast::{CastKind, Expr};
use sqlparser::tokenizer::Token;

use super::COLUMNS_MAX;
use super::column::{ParsedColumn, column, data_type, default};
use super::create_table::unsupported_element;
use super::sequence;
use crate::error::Error;
use crate::parse::constraint::{self, ConstraintChange, NewConstraint, NewRule};
use crate::parse::no_effect;
use crate::parse::option_list;
use crate::query_allowlist::check_expr;
use crate::statement::Conversion;
use crate::statement::IfExists;
use crate::statement::{AlterTable, NewOptions, SequenceChange, Statement};
use crate::token_reader::{TokenReader, fold};
use crate::type_names::defined_type;

/// The workaround for a change of type in a table that cannot be rewritten.
pub const TYPE_CHANGE_HINT: &str = "use ADD COLUMN with the new type, copy the values with UPDATE (in a USER table, inside EXECUTE FOR ALL USERS), then use DROP COLUMN and RENAME COLUMN";

/// The words after which `only` is the name of the table.
const ACTIONS: [&str; 7] = [
    "ADD", "ALTER", "DROP", "MODIFY", "RENAME", "SET", "VALIDATE",
];

/// Parses the rest of `ALTER TABLE`.
pub(crate) fn alter_table(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    let if_exists = input.if_exists();
    // No table inherits from another, so ONLY changes nothing. It can also be the name of the table.
    let is_action = |word: String| ACTIONS.contains(&word.as_str());
    if matches!(input.parser.peek_nth_token_ref(1).token, Token::Word(_))
        && !input.word(1).is_some_and(is_action)
    {
        input.eat("ONLY");
    }
    let table = input.table("the name of a table")?;
    if no_effect::table_action(input)? {
        return Ok(Statement::NoEffect(Vec::from_iter(
            (if_exists == IfExists::Fail).then_some(table),
        )));
    }
    let mut changes = input.comma_separated(alter_change)?;
    Error::check_count(changes.len(), COLUMNS_MAX, "changes in ALTER TABLE")?;
    let change = match changes.len() {
        1 => changes.remove(0),
        _ if changes.iter().all(can_be_combined) => AlterTable::Several(changes),
        _ => {
            return Err(Error::unsupported_with_hint(
                "this combination of changes in ALTER TABLE",
                "use a separate statement to rename, to set options or to change a counter",
            ));
        }
    };
    Ok(Statement::AlterTable {
        table,
        if_exists,
        change,
    })
}

const fn can_be_combined(change: &AlterTable) -> bool {
    matches!(
        change,
        AlterTable::AddColumn { .. }
            | AlterTable::DropColumn { .. }
            | AlterTable::ModifyColumn { .. }
            | AlterTable::SetNullable { .. }
            | AlterTable::SetDefault { .. }
            | AlterTable::SetTriggers { .. }
            | AlterTable::Constraint(_)
    )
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
    } else if input.eat("ENABLE ROW LEVEL SECURITY") {
        Ok(AlterTable::SetRowSecurity { is_enabled: true })
    } else if input.eat("DISABLE ROW LEVEL SECURITY") {
        Ok(AlterTable::SetRowSecurity { is_enabled: false })
    } else if input.eat("ENABLE TRIGGER") {
        let (name, is_enabled) = (trigger_name(input)?, true);
        Ok(AlterTable::SetTriggers { name, is_enabled })
    } else if input.eat("DISABLE TRIGGER") {
        if input.is("ALL") {
            let notice = "foreign keys are still checked, because they are not triggers";
            input.notices.push(notice.to_owned());
        }
        let (name, is_enabled) = (trigger_name(input)?, false);
        Ok(AlterTable::SetTriggers { name, is_enabled })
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

/// Parses the name of a trigger. Returns `None` for ALL and USER.
fn trigger_name(input: &mut TokenReader<'_>) -> Result<Option<String>, Error> {
    if input.eat("ALL") || input.eat("USER") {
        return Ok(None);
    }
    input.name("the name of a trigger, ALL or USER").map(Some)
}

fn rename(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if input.eat("TO") {
        let to = input.name("the new name of the table")?;
        if *input.token() == Token::Period {
            return Err(other_namespace("a namespace after RENAME TO"));
        }
        return Ok(AlterTable::RenameTable { to });
    }
    if !input.is("CONSTRAINT TO") && input.eat("CONSTRAINT") {
        return constraint::rename(input).map(AlterTable::Constraint);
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
            return Ok(AlterTable::Constraint(ConstraintChange::Add(constraint)));
        }
        if let Some(element) = unsupported_element(input) {
            return Err(Error::unsupported(format!("ADD {element}")));
        }
    }
    let if_exists = input.if_not_exists();
    let ParsedColumn { mut column, is_key } = column(input)?;
    if is_key {
        // The key comes last, because it cannot be dropped again if another constraint fails.
        let rule = NewRule::PrimaryKey(vec![column.name.clone()]);
        let named = column.constraints.iter().position(|one| one.rule == rule);
        let name = named.and_then(|at| column.constraints.remove(at).name);
        column.constraints.push(NewConstraint {
            name,
            rule,
            is_not_valid: false,
        });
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
    let cascades = !input.eat("RESTRICT") && input.eat("CASCADE");
    Ok(AlterTable::DropColumn {
        name,
        if_exists,
        cascades,
    })
}

fn modify_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    input.eat("COLUMN");
    let name = input.name("the name of a column")?;
    let new_type = data_type(input)?;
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
        new_type,
        nullable,
        using: None,
        may_rewrite: false,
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
    } else if input.eat("ADD GENERATED") {
        let kind = sequence::identity_kind(input)?;
        let change = SequenceChange::AddIdentity(sequence::identity(input, kind, None)?);
        Ok(AlterTable::Sequence {
            column: name,
            change,
        })
    } else if input.eat("SET GENERATED") {
        Ok(AlterTable::Sequence {
            column: name,
            change: SequenceChange::SetIdentity(sequence::always_or_by_default(input)?),
        })
    } else if input.eat("SET DEFAULT") {
        if let Some(change) = sequence::nextval(input)?.map(SequenceChange::SetDefault) {
            return Ok(AlterTable::Sequence {
                column: name,
                change,
            });
        }
        let default = Some(default(input)?);
        input.sql_version()?;
        Ok(AlterTable::SetDefault { name, default })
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
    let new_type = data_type(input)?;
    let mut using = None;
    if input.eat("USING") {
        let mut expr = input.expr()?;
        check_expr(&mut expr)?;
        let is_plain = is_plain_conversion(&expr, &name, &new_type);
        using = Some(Conversion {
            expr: Box::new(expr),
            is_plain,
        });
    }
    Ok(AlterTable::ModifyColumn {
        name,
        new_type,
        nullable: None,
        using,
        may_rewrite: true,
    })
}

/// Returns whether `expr` is the column, or its cast to the new type. Migration tools write such a USING clause.
fn is_plain_conversion(expr: &Expr, column: &str, new_type: &ColumnType) -> bool {
    match expr {
        Expr::Identifier(name) => fold(name) == column,
        Expr::Nested(inner) => is_plain_conversion(inner, column, new_type),
        Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            expr: inner,
            data_type,
            format: None,
        } => {
            defined_type(data_type).is_ok_and(|cast| cast.to_string() == new_type.to_string())
                && is_plain_conversion(inner, column, new_type)
        }
        _ => false,
    }
}

/// Parses the `[[WITH] n]` after RESTART.
fn restart_number(input: &mut TokenReader<'_>) -> Result<Option<u64>, Error> {
    if !input.eat("WITH") && matches!(input.token(), Token::EOF | Token::RParen) {
        return Ok(None);
    }
    positive_integer(input).map(Some)
}

pub(super) fn positive_integer(input: &mut TokenReader<'_>) -> Result<u64, Error> {
    let number = match input.token() {
        Token::Number(digits, false) => digits.parse::<u64>().ok().filter(|number| *number > 0),
        _ => None,
    };
    let number = number.ok_or_else(|| input.expected("a positive integer"))?;
    input.parser.advance_token();
    Ok(number)
}
