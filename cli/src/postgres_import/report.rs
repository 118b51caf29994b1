//! Collects what an import has copied, what it has left out, and what behaves differently.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use super::ImportError;
use super::accounts::SignIn;
use crate::error::{Error, FAILED};
use crate::output::pluralize;

/// The number of losses after which those of accounts are only counted.
const LOSSES_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Report {
    tables: usize,
    rows: u64,
    accounts: u64,
    locked_accounts: u64,
    accounts_to_reset: u64,
    /// The reason and the workaround for each object.
    losses: BTreeMap<String, String>,
    loss_count: u64,
    differences: Vec<(String, String)>,
    /// The reasons for each subject why it may allow more than in the source.
    doubts: BTreeMap<String, Vec<String>>,
    /// The tables that could not be created. Their constraints and policies are not reported separately.
    pub absent_tables: BTreeSet<String>,
    pub review_file: Option<PathBuf>,
}

impl Report {
    pub const fn add_table(&mut self, rows: u64) {
        self.tables += 1;
        self.rows += rows;
    }

    pub const fn tables(&self) -> usize {
        self.tables
    }

    pub fn add_account(&mut self, sign_in: SignIn) {
        self.accounts += 1;
        self.locked_accounts += u64::from(sign_in == SignIn::Locked);
        self.accounts_to_reset += u64::from(sign_in == SignIn::Reset);
    }

    pub fn differ(&mut self, object: &str, difference: &str) {
        let entry = (object.to_owned(), difference.to_owned());
        if !self.differences.contains(&entry) {
            self.differences.push(entry);
        }
    }

    pub fn lose(&mut self, object: &str, reason: String) {
        self.loss_count += u64::from(!self.is_lost(object));
        if self.losses.len() < LOSSES_MAX || !object.starts_with("account ") {
            self.losses.entry(object.to_owned()).or_insert(reason);
        }
    }

    /// Records a [rejection](is_rejection), and returns any other error.
    pub fn lose_for(&mut self, object: &str, error: Error) -> Result<(), Error> {
        if !is_rejection(&error) {
            return Err(error);
        }
        let hint = if let Error::Link(error) = &error {
            error.hint()
        } else {
            None
        };
        self.lose(
            object,
            hint.map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}")),
        );
        Ok(())
    }

    pub fn lose_generated(&mut self, table: &str, reason: String) {
        let object = format!("generated columns of {table}");
        self.lose(&object, reason);
        for command in ["INSERT", "UPDATE"] {
            let subject = format!("{command} on {table}");
            self.doubt(&subject, format!("the {object} differ"));
        }
    }

    pub fn doubt(&mut self, subject: &str, reason: String) {
        let reasons = self.doubts.entry(subject.to_owned()).or_default();
        reasons.push(reason);
    }

    pub fn doubts_about(&self, subject: &str) -> &[String] {
        self.doubts.get(subject).map_or(&[], Vec::as_slice)
    }

    pub fn is_lost(&self, object: &str) -> bool {
        self.losses.contains_key(object)
    }

    pub fn print_findings(&self) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let differences = self
            .differences
            .iter()
            .map(|(object, text)| ("differs", object, text));
        for (kind, object, text) in differences.chain(
            self.losses
                .iter()
                .map(|(object, text)| ("not imported", object, text)),
        ) {
            // Names come from the source, and must not control the terminal.
            writeln!(
                out,
                "{}",
                format!("{kind}: {object}: {text}").replace(char::is_control, " ")
            )?;
        }
        Ok(())
    }

    pub fn print_summary(&self, is_check: bool) -> io::Result<ExitCode> {
        let (mut out, verb) = (
            io::stdout().lock(),
            if is_check { "would import" } else { "imported" },
        );
        let (tables, rows, accounts) = (
            pluralize(self.tables as u64, "table"),
            pluralize(self.rows, "row"),
            pluralize(self.accounts, "account"),
        );
        writeln!(
            out,
            "{verb} {tables}, {rows} with equal checksums, and {accounts}"
        )?;
        let locked = "cannot sign in with a password: unconfirmed, banned, deleted or locked";
        let reset = "must reset the password by mail, because the source has no bcrypt hash";
        for (count, state) in [
            (self.locked_accounts, locked),
            (self.accounts_to_reset, reset),
        ] {
            if count > 0 {
                writeln!(out, "{} {state}", pluralize(count, "account"))?;
            }
        }
        if self.loss_count == 0 {
            writeln!(out, "no view, policy or routine was rejected")?;
            return Ok(ExitCode::SUCCESS);
        }
        writeln!(out, "{} not imported", pluralize(self.loss_count, "object"))?;
        if let Some(path) = &self.review_file {
            let advice = "to open the closed objects after the import, review and run";
            writeln!(out, "{advice} {}", path.display())?;
        }
        Ok(ExitCode::from(FAILED))
    }
}

/// Returns whether an error concerns one object. Any other error stops the import, because a repeated command may succeed.
pub(super) fn is_rejection(error: &Error) -> bool {
    match error {
        Error::Link(kalam_link::Error::Server { error, .. }) => {
            matches!(error.code.http_status(), 400 | 404 | 409 | 413 | 422 | 501)
                && error.code != kalam_link::ErrorCode::Conflict
        }
        _ => matches!(
            error.downcast_ref(),
            Some(
                ImportError::Infinite { .. }
                    | ImportError::RowCount { .. }
                    | ImportError::Checksum { .. }
            )
        ),
    }
}
