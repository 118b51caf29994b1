//! Parses the statements that work on all rows of one user.

use kalam_model::BackupSource;

use crate::error::Error;
use crate::token_reader::TokenReader;

/// A statement about all rows of one user. If `user` is `None`, it is about the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserDataStatement {
    Export { user: Option<String> },
    ShowExports { user: Option<String> },
    Restore { user: String, source: BackupSource },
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
        UserDataStatement::Restore { user, source }
    } else {
        return Ok(None);
    }))
}

fn for_user(input: &mut TokenReader<'_>) -> Result<Option<String>, Error> {
    input.eat("FOR").then(|| input.user()).transpose()
}
