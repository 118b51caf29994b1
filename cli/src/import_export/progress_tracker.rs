//! Tracks an import's progress: the counts, the rejected rows and the state file that allows resuming.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::error::Error;
use super::state_file::ImportState;
use crate::output::escape_for_terminal;

// Batches after the last saved state are resent with the same request ids, so the state may safely lag a little.
const SAVE_EVERY: Duration = Duration::from_millis(200);
// Further rejected rows appear only in the `--rejects` file.
const SHOWN_MAX: u64 = 20;

/// A row that the server or the reader rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRow {
    pub line: u64,
    pub reason: String,
    pub input: String,
}

/// The outcome of one batch.
#[derive(Clone, Debug, Default)]
pub struct BatchOutcome {
    pub rows: u64,
    pub skipped: u64,
    pub rejected: Vec<RejectedRow>,
    pub last_line: u64,
}

/// The progress of a running import. Batches finish in any order, but are recorded in input order.
pub struct Progress {
    pub state: ImportState,
    /// Number of requests in this run that wrote rows or may have.
    pub possible_writes: u64,
    /// Number of batches that this run has started, and that the state does not include yet.
    pub unrecorded: u64,
    /// Finished batches that are waiting for an earlier batch.
    ahead: BTreeMap<u64, BatchOutcome>,
    path: Option<PathBuf>,
    saved: Instant,
    rejects: Option<Rejects>,
    pub bar: ProgressBar,
}

impl Progress {
    pub fn begin(
        state: ImportState,
        path: Option<PathBuf>,
        rejects: Option<&Path>,
        bar: ProgressBar,
    ) -> Result<Self, Error> {
        let rejects = rejects.map(|path| Rejects::open(path, state.rejects_bytes));
        let mut progress = Self {
            state,
            possible_writes: 0,
            unrecorded: 0,
            ahead: BTreeMap::new(),
            path,
            saved: Instant::now(),
            rejects: rejects.transpose()?,
            bar,
        };
        progress.save()?;
        Ok(progress)
    }

    pub fn finished(&mut self, batch: u64, written: BatchOutcome) -> Result<(), Error> {
        self.ahead.insert(batch, written);
        while let Some(next) = self.ahead.remove(&self.state.batches) {
            self.take(next)?;
        }
        if self.saved.elapsed() >= SAVE_EVERY {
            self.save()?;
        }
        Ok(())
    }

    fn take(&mut self, written: BatchOutcome) -> Result<(), Error> {
        for rejected in &written.rejected {
            self.state.refused += 1;
            self.show(rejected);
            if let Some(rejects) = &mut self.rejects {
                rejects.append(rejected)?;
            }
        }
        let number = self.state.batches.to_string();
        let belongs_to_batch = |id: &str| {
            id.strip_prefix(number.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.state.halved.retain(|id| !belongs_to_batch(id));
        self.unrecorded -= 1;
        self.state.batches += 1;
        self.state.rows += written.rows;
        self.state.skipped += written.skipped;
        self.state.last_line = written.last_line;
        Ok(())
    }

    fn show(&self, rejected: &RejectedRow) {
        let shown = self.state.refused;
        let text = match shown {
            // The reason may quote row data.
            ..=SHOWN_MAX => format!(
                "line {}: {}",
                rejected.line,
                escape_for_terminal(&rejected.reason)
            ),
            _ if shown == SHOWN_MAX + 1 => {
                "more rows were rejected; use --rejects FILE to save all of them".to_owned()
            }
            _ => return,
        };
        self.bar.suspend(|| {
            // Ignore a failed write, because the final counts are still correct.
            let _ = writeln!(io::stderr().lock(), "{text}");
        });
    }

    /// Records that a batch is being split. This must be saved before the halves are sent, because resending the whole
    /// batch after a resume would write rows twice.
    pub fn halve(&mut self, id: &str) -> Result<(), Error> {
        self.state.halved.insert(id.to_owned());
        self.save()
    }

    pub fn save(&mut self) -> Result<(), Error> {
        self.saved = Instant::now();
        if let Some(rejects) = &mut self.rejects {
            self.state.rejects_bytes = rejects.flush()?;
        }
        match &self.path {
            Some(path) => self.state.save(path),
            None => Ok(()),
        }
    }

    /// Removes the state file, because the import is complete or stored nothing.
    pub fn finish(&mut self) -> Result<(), Error> {
        self.save()?;
        let Some(path) = &self.path else {
            return Ok(());
        };
        std::fs::remove_file(path).map_err(Error::writing(path.display()))
    }
}

/// The `--rejects` file, with one JSON object per line.
struct Rejects {
    name: String,
    file: io::BufWriter<File>,
    bytes: u64,
}

impl Rejects {
    /// Opens the file and truncates it to `bytes`, because anything that an interrupted run wrote beyond its saved
    /// state is written again. A shorter file must be a different file, so it is simply appended to.
    fn open(path: &Path, bytes: u64) -> Result<Self, Error> {
        let name = path.display().to_string();
        let open = || -> io::Result<(File, u64)> {
            let mut options = OpenOptions::new();
            let mut file = options
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)?;
            let metadata = file.metadata()?;
            // A pipe or a device cannot be truncated or seeked.
            if !metadata.is_file() {
                return Ok((file, 0));
            }
            let bytes = metadata.len().min(bytes);
            file.set_len(bytes)?;
            file.seek(SeekFrom::End(0))?;
            Ok((file, bytes))
        };
        let (file, bytes) = open().map_err(Error::writing(&name))?;
        let file = io::BufWriter::new(file);
        Ok(Self { name, file, bytes })
    }

    fn append(&mut self, rejected: &RejectedRow) -> Result<(), Error> {
        let line = serde_json::json!({
            "line": rejected.line, "reason": rejected.reason, "input": rejected.input,
        });
        let line = format!("{line}\n");
        self.bytes += line.len() as u64;
        let written = self.file.write_all(line.as_bytes());
        written.map_err(Error::writing(&self.name))
    }

    fn flush(&mut self) -> Result<u64, Error> {
        let flushed = self.file.flush();
        flushed.map_err(Error::writing(&self.name))?;
        Ok(self.bytes)
    }
}

/// Creates a progress bar, which is visible only on a terminal.
pub fn bar(length: Option<u64>, unit: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    bar.with_style(style(length, unit))
}

pub fn style(length: Option<u64>, unit: &str) -> ProgressStyle {
    let template = match (length, unit) {
        (Some(_), "bytes") => "{bar:30} {percent}% {bytes} {msg} {eta} left",
        (Some(_), _) => "{bar:30} {percent}% {human_pos} {msg} {eta} left",
        (None, _) => "{spinner} {elapsed} {msg}",
    };
    ProgressStyle::with_template(template).expect("the templates are valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorter_rejects_file_is_not_padded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("refused");
        let rejected = RejectedRow {
            line: 1,
            reason: String::new(),
            input: String::new(),
        };
        let write = |bytes| {
            let mut rejects = Rejects::open(&path, bytes).unwrap();
            rejects.append(&rejected).unwrap();
            rejects.flush().unwrap()
        };
        let first = write(1_000);
        assert_eq!(write(first), 2 * first);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.starts_with('{') && text.len() as u64 == 2 * first);
    }

    #[test]
    fn rejected_rows_can_be_written_to_a_device() {
        let mut rejects = Rejects::open(Path::new("/dev/null"), 7).unwrap();
        assert_eq!(rejects.flush().unwrap(), 0);
    }
}
