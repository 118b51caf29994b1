//! Parses BACKUP DATABASE, RESTORE DATABASE and SHOW BACKUPS.

use kalam_model::{BackupLocation, BackupSource};

use super::cold_tier;
use crate::error::Error;
use crate::token_reader::TokenReader;

/// A statement about backups of the whole database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStatement {
    Backup(BackupLocation),
    Restore(BackupSource),
    /// SHOW BACKUPS, with the location in its FROM clause.
    Show(Option<BackupLocation>),
}

/// Parses a backup statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<BackupStatement>, Error> {
    Ok(Some(if input.eat("BACKUP") {
        input.expect("DATABASE")?;
        input.expect("TO")?;
        BackupStatement::Backup(location(input)?)
    } else if input.eat("RESTORE DATABASE") {
        input.expect("FROM")?;
        BackupStatement::Restore(source(input)?)
    } else if input.eat("SHOW BACKUPS") {
        BackupStatement::Show(input.after("FROM", location)?)
    } else {
        return Ok(None);
    }))
}

/// Parses what follows FROM in a restore: a location, and optionally `BACKUP 'id'`.
pub(crate) fn source(input: &mut TokenReader<'_>) -> Result<BackupSource, Error> {
    let location = location(input)?;
    let id = input.after("BACKUP", |input| input.string("the id of a backup"))?;
    Ok(BackupSource { location, id })
}

fn location(input: &mut TokenReader<'_>) -> Result<BackupLocation, Error> {
    if input.eat("STORAGE") {
        cold_tier::id(input).map(BackupLocation::Storage)
    } else {
        let path = input.string("STORAGE, or the path of a directory")?;
        Ok(BackupLocation::Directory(path))
    }
}
