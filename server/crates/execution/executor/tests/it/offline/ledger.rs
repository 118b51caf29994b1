//! Records each write and each past result, and checks the clients and the database against them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

pub const USERS: [&str; 2] = ["alice", "bob"];

/// A USER table and a SHARED table with a policy. Each user has the rows 0 and 1 in both.
pub const TABLES: [&str; 2] = ["app.notes", "app.board"];

/// The number of rows of the query with a LIMIT.
pub const WINDOW: usize = 3;

/// A description of a failed check.
pub type Checked<T = ()> = Result<T, String>;

/// The tokens in the `log` of each row.
pub type Rows = BTreeMap<u64, Vec<u64>>;

/// Reads rows that are JSON objects.
pub fn rows_of<'a>(rows: impl IntoIterator<Item = &'a Json>) -> Rows {
    let read = |row: &Json| {
        let tokens = row["log"].as_str().unwrap().split_whitespace();
        (
            row["id"].as_u64().unwrap(),
            tokens.map(|token| token.parse().unwrap()).collect(),
        )
    };
    rows.into_iter().map(read).collect()
}

/// Returns the result of the query with a LIMIT.
pub fn window(rows: &Rows) -> Rows {
    rows.clone().into_iter().rev().take(WINDOW).collect()
}

/// The known facts about one write.
#[derive(Debug, Default)]
pub struct Write {
    pub user: usize,
    /// The position among all stored writes, or `None` if the write was not stored.
    pub order: Option<usize>,
    pub is_settled: bool,
    pub is_rejected: bool,
    /// Whether a tab has tried to cancel the write, which hides its patches even if it commits.
    pub is_cancelled: bool,
    /// Whether a restore may have undone the write.
    pub may_be_lost: bool,
    /// Whether the write may commit at any time or never, because the device or the server has lost its state.
    pub is_uncertain: bool,
}

/// The record of one run.
#[derive(Default)]
pub struct Ledger {
    pub writes: BTreeMap<u64, Write>,
    stored: usize,
    /// Every result so far, by user and table.
    past: [[BTreeSet<Rows>; 2]; 2],
    pub events: BTreeSet<String>,
}

impl Ledger {
    pub fn saw(&mut self, event: &str) {
        self.events.insert(event.to_owned());
    }

    /// Records a table's rows, and its rows before each of the writes that have just run.
    pub fn record(&mut self, user: usize, table: usize, mut rows: Rows, tokens: &[u64]) {
        let past = &mut self.past[user][table];
        let mut tokens = tokens.iter().rev();
        // A known result predates the writes that are left.
        while past.insert(rows.clone()) {
            let has = |token: &&u64| rows.values().any(|log| log.contains(token));
            let Some(token) = tokens.find(has) else { break };
            rows.remove(token);
            rows.values_mut()
                .for_each(|log| log.retain(|other| other != token));
        }
    }

    /// Handles the change of a key in a user's storage.
    pub fn stored(
        &mut self,
        user: usize,
        key: &str,
        old: Option<&str>,
        new: Option<&str>,
    ) -> Checked {
        let value: Json = serde_json::from_str(new.or(old).unwrap_or("null")).unwrap();
        let write = value["id"]
            .as_str()
            .and_then(|id| self.writes.get_mut(&id.parse().ok()?));
        match (key.split_once('/').unwrap(), new, write) {
            (("pending", _), Some(_), Some(write)) => {
                self.stored += 1;
                write.order = Some(self.stored);
            }
            (("pending", _), None, Some(write)) => write.is_settled = true,
            (("rejected", _), Some(_), Some(write)) => {
                let code = value["error"]["code"].as_str().unwrap();
                write.is_rejected = true;
                write.is_uncertain |= code == "COMMIT_UNKNOWN";
                self.saw(code);
                self.saw("rejection");
            }
            (("result", query), Some(_), _) => {
                self.saw("saved result");
                let rows = rows_of(value["result"]["rows"].as_array().unwrap());
                let past = &self.past[user][usize::from(query.contains(TABLES[1]))];
                let is_past = match query.contains("LIMIT") {
                    true => past.iter().any(|all| window(all) == rows),
                    false => past.contains(&rows),
                };
                if !is_past {
                    return Err(format!("{rows:?} was never a result of {query}"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Records that the pending writes of a user, or of all users, have lost their guarantee.
    pub fn abandon_pending(&mut self, user: Option<usize>) {
        for write in self.writes.values_mut() {
            write.is_uncertain |= !write.is_settled && user.is_none_or(|user| user == write.user);
        }
    }

    /// Checks a user's final rows in both tables.
    pub fn check_final(&self, user: usize, tables: &[Rows]) -> Checked {
        let logs = || tables.iter().flat_map(Rows::values);
        for log in logs() {
            let writes = log.iter().map(|token| &self.writes[token]);
            let orders = writes
                .filter(|write| !write.is_uncertain)
                .map(|write| write.order);
            if BTreeSet::from_iter(log).len() < log.len() || !orders.is_sorted() {
                return Err(format!("{log:?} has a duplicate, or is out of order"));
            }
        }
        for (token, write) in &self.writes {
            let has_committed = logs().any(|log| log.contains(token));
            let fault = match has_committed {
                true if write.user != user => "has committed as another user",
                true if write.order.is_none() => "was not stored, but has committed",
                _ if write.user != user || write.order.is_none() || write.is_uncertain => continue,
                true if write.is_rejected => "was rejected, but has committed",
                false if !write.is_rejected && !write.may_be_lost => "was lost",
                _ => continue,
            };
            return Err(format!("write {token} {fault}"));
        }
        Ok(())
    }
}
