//! The persistent input history. Statements that contain a password are not saved.

use kalam_link::core::statements::{Piece, pieces};
use reedline::{
    FileBackedHistory, History, HistoryItem, HistoryItemId, HistorySessionId, Result, SearchQuery,
};

use crate::connection::{UserDirectories, touch_private};
use crate::error::Error;
use crate::script_parser::is_any_of;

const FILE: &str = "history";
const ENTRIES_MAX: usize = 10_000;

/// Opens the history file, or returns `None` if there is no state directory.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn open(directories: &UserDirectories) -> std::result::Result<Option<Box<dyn History>>, Error> {
    let Some(path) = directories
        .state
        .as_ref()
        .map(|directory| directory.join(FILE))
    else {
        return Ok(None);
    };
    touch_private(&path).map_err(Error::writing(&path))?;
    match FileBackedHistory::with_file(ENTRIES_MAX, path) {
        Ok(history) => Ok(Some(Box::new(SecretFilteringHistory(history)))),
        Err(error) => Err(Error::Terminal(std::io::Error::other(error))),
    }
}

/// A history that skips entries containing secrets.
struct SecretFilteringHistory(FileBackedHistory);

/// Returns whether a line contains a keyword that introduces a password or a credential.
fn has_secret(line: &str) -> bool {
    let secret = [
        "PASSWORD",
        "CREDENTIALS",
        "OAUTH",
        "SECRET",
        "AUTHORIZATION",
    ];
    let mut words = pieces(line).filter(|(piece, _)| *piece == Piece::Word);
    words.any(|(_, word)| is_any_of(word, &secret))
}

impl History for SecretFilteringHistory {
    fn save(&mut self, item: HistoryItem) -> Result<HistoryItem> {
        if has_secret(&item.command_line) {
            return Ok(item);
        }
        self.0.save(item)
    }

    fn load(&self, id: HistoryItemId) -> Result<HistoryItem> {
        self.0.load(id)
    }

    fn count(&self, query: SearchQuery) -> Result<i64> {
        self.0.count(query)
    }

    fn search(&self, query: SearchQuery) -> Result<Vec<HistoryItem>> {
        self.0.search(query)
    }

    fn update(
        &mut self,
        id: HistoryItemId,
        updater: &dyn Fn(HistoryItem) -> HistoryItem,
    ) -> Result<()> {
        self.0.update(id, updater)
    }

    fn clear(&mut self) -> Result<()> {
        self.0.clear()
    }

    fn delete(&mut self, id: HistoryItemId) -> Result<()> {
        self.0.delete(id)
    }

    fn sync(&mut self) -> std::io::Result<()> {
        self.0.sync()
    }

    fn session(&self) -> Option<HistorySessionId> {
        self.0.session()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_saved() {
        assert!(has_secret("CREATE USER 'a' with password 'b'"));
        assert!(has_secret("ALTER USER 'a' SET PASSWORD 'b'"));
        assert!(!has_secret("SELECT 'password'"));
    }
}
