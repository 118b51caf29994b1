//! Parses the statements that work on all rows of one user.

use kalam_model::BackupSource;

use crate::error::Error;
use crate::statement::TableRef;
use crate::token_reader::TokenReader;

/// A statement about all rows of one user. If `user` is `None`, it is about the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserDataStatement {
    Export { user: Option<String> },
    ShowExports { user: Option<String> },
    Restore(RestoreRows),
}

/// RESTORE USER … FROM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreRows {
    pub user: String,
    pub source: BackupSource,
    /// The list after TABLES. It is empty without that clause.
    pub tables: Vec<TableRef>,
    pub mode: RestoreMode,
}

/// Whether a restore changes the rows that differ from the backup, or only counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreMode {
    Write,
    DryRun,
}

/// Parses a statement about a user's rows. Returns `None` for any other statement.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<UserDataStatement>, Error> {
    Ok(Some(if input.eat("EXPORT USER") {
        input.expect("DATA")?;
        UserDataStatement::Export {
            user: for_user(input)?,
        }
    } else if input.eat("SHOW EXPORT") || input.eat("SHOW EXPORTS") {
        UserDataStatement::ShowExports {
            user: for_user(input)?,
        }
    } else if input.is("RESTORE USER") && input.word(3).is_some_and(|word| word == "FROM") {
        // Without FROM, the statement restores a dropped account.
        input.expect("RESTORE USER")?;
        let user = input.user()?;
        input.expect("FROM")?;
        let source = super::backup::source(input)?;
        let tables = input.after("TABLES", |input| {
            input.parenthesized_list(|input| input.table("the name of a table"))
        })?;
        let mode = if input.eat("DRY") {
            input.expect("RUN")?;
            RestoreMode::DryRun
        } else {
            RestoreMode::Write
        };
        UserDataStatement::Restore(RestoreRows {
            user,
            source,
            tables: tables.unwrap_or_default(),
            mode,
        })
    } else {
        return Ok(None);
    }))
}

fn for_user(input: &mut TokenReader<'_>) -> Result<Option<String>, Error> {
    input.eat("FOR").then(|| input.user()).transpose()
}
