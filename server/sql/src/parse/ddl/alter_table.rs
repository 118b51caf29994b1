//! Parses ALTER TABLE.

use sqlparser::tokenizer::Token;

use super::column::{ParsedColumn, column, data_type, default};
use super::create_table::table_constraint;
use crate::error::Error;
use crate::parse::option_list;
use crate::statement::{AlterTable, NewOptions, Statement};
use crate::token_reader::TokenReader;

/// Parses the rest of `ALTER TABLE`.
pub(crate) fn alter_table(input: &mut TokenReader<'_>) -> Result<Statement, Error> {
    if input.is("IF EXISTS") {
        return Err(Error::unsupported("IF EXISTS in ALTER TABLE"));
    }
    let table = input.table("the name of a table")?;
    let change = alter_change(input)?;
    if *input.token() == Token::Comma {
        return Err(Error::UnsupportedClause {
            clause: "more than one change in ALTER TABLE".to_owned(),
            hint: Some("use one statement for each change"),
        });
    }
    Ok(Statement::AlterTable { table, change })
}

fn alter_change(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if input.eat("ADD") {
        add_column(input)
    } else if input.eat("DROP") {
        drop_column(input)
    } else if input.eat("MODIFY") {
        modify_column(input)
    } else if input.eat("RENAME") {
        if input.is("TO") {
            return Err(Error::unsupported("RENAME TO"));
        }
        input.expect("COLUMN")?;
        let from = input.name("the name of a column")?;
        input.expect("TO")?;
        Ok(AlterTable::RenameColumn {
            from,
            to: input.new_name("the new name of the column")?,
        })
    } else if input.eat("ALTER") {
        alter_column(input)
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
            "ADD COLUMN, DROP COLUMN, MODIFY COLUMN, RENAME COLUMN, ALTER COLUMN, SET TBLPROPERTIES or SET ACCESS LEVEL",
        ))
    }
}

fn add_column(input: &mut TokenReader<'_>) -> Result<AlterTable, Error> {
    if !input.eat("COLUMN") {
        if input.is("PRIMARY KEY") {
            return Err(Error::unsupported("ADD PRIMARY KEY"));
        }
        if let Some(constraint) = table_constraint(input) {
            return Err(Error::unsupported(format!("ADD {constraint}")));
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
        && let Some(what) = ["CONSTRAINT", "PRIMARY KEY", "INDEX"]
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
    } else if input.is("TYPE") || input.is("SET DATA TYPE") {
        Err(Error::UnsupportedClause {
            clause: "ALTER COLUMN … TYPE".to_owned(),
            hint: Some("use MODIFY COLUMN name TYPE"),
        })
    } else {
        Err(input.expected("SET NOT NULL, DROP NOT NULL, SET DEFAULT or DROP DEFAULT"))
    }
}
