//! Parses BACKUP DATABASE, RESTORE DATABASE and SHOW BACKUPS.

use kalam_functions::coerce::time::parse_date_time;
use kalam_model::{BackupLocation, BackupSource, Timestamp};

use super::cold_tier;
use crate::error::Error;
use crate::token_reader::TokenReader;

/// A statement about backups of the whole database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupStatement {
    Backup(BackupLocation),
    Restore(RestoreDatabase),
    /// SHOW BACKUPS, with the location in its FROM clause.
    Show(Option<BackupLocation>),
}

/// The clauses of RESTORE DATABASE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreDatabase {
    pub source: BackupSource,
    pub accounts: RestoredAccounts,
}

/// The state of the accounts and their credentials after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoredAccounts {
    /// Later purges and revocations stay in effect.
    Newest,
    /// REVIVE ACCOUNTS: the restore undoes them.
    Revived,
    /// Like `Newest`, but none of the original's credentials works. Only the restore command offers this.
    WithoutCredentials,
}

/// Parses a backup statement. Returns `None` for any other statement, without consuming a token.
pub(crate) fn statement(input: &mut TokenReader<'_>) -> Result<Option<BackupStatement>, Error> {
    Ok(Some(if input.eat("BACKUP") {
        input.expect("DATABASE")?;
        input.expect("TO")?;
        BackupStatement::Backup(location(input)?)
    } else if input.eat("RESTORE DATABASE") {
        input.expect("FROM")?;
        BackupStatement::Restore(RestoreDatabase {
            source: source(input)?,
            accounts: match input.eat("REVIVE ACCOUNTS") {
                true => RestoredAccounts::Revived,
                false => RestoredAccounts::Newest,
            },
        })
    } else if input.eat("SHOW BACKUPS") {
        BackupStatement::Show(input.after("FROM", location)?)
    } else {
        return Ok(None);
    }))
}

/// Parses what follows FROM in a restore: a location, and optionally `BACKUP 'id'` and `AT 'time'`.
pub(crate) fn source(input: &mut TokenReader<'_>) -> Result<BackupSource, Error> {
    let location = location(input)?;
    let id = input.after("BACKUP", |input| input.string("the id of a backup"))?;
    let time = input.after("AT", |input| restore_time(&input.string("a time")?))?;
    Ok(BackupSource { location, id, time })
}

/// Parses the time of a restore. A time without an offset is in UTC.
pub fn restore_time(text: &str) -> Result<Timestamp, Error> {
    let time = parse_date_time(text.trim().trim_end_matches("UTC").trim_end());
    time.map(|time| Timestamp(time.utc_micros())).ok_or_else(|| {
        Error::invalid(format!(
            "invalid time `{text}`: expected a form such as `2026-01-31 18:30:00` in UTC, or `2026-01-31T18:30:00+01:00`"
        ))
    })
}

fn location(input: &mut TokenReader<'_>) -> Result<BackupLocation, Error> {
    if input.eat("STORAGE") {
        cold_tier::id(input).map(BackupLocation::Storage)
    } else {
        let path = input.string("STORAGE, or the path of a directory")?;
        Ok(BackupLocation::Directory(path))
    }
}
