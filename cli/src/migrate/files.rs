//! The migration directory: files named `NUMBER_name.sql`, whose number is a time, or counts from 1 without gaps.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::steps::{self, Step};
use super::{MigrateError, down_sections};
use crate::error::Error;
use crate::sql_file;

const NAME_CHARS_MAX: usize = 60;
/// The lowest number that is a time. A date such as `20270109` has eight digits.
const TIME_VERSION_MIN: i64 = 10_000_000;

/// One migration file.
#[derive(Debug)]
pub struct Migration {
    pub version: i64,
    /// The file name, without the directory.
    pub name: String,
    pub path: String,
    pub steps: Vec<Step>,
    /// The steps including those of down sections. Earlier releases applied these, so a history can contain them.
    pub steps_with_down: Vec<Step>,
}

impl Migration {
    /// Returns the location of a step as `file:line`.
    pub fn place(&self, step: &Step) -> String {
        format!("{}:{}", self.path, step.line)
    }
}

/// Reads every migration, in the order of their numbers.
pub fn read_all(directory: &Path) -> Result<Vec<Migration>, Error> {
    let read = |(version, name): (i64, String)| -> Result<Migration, Error> {
        let path = directory.join(&name);
        let bytes = std::fs::read(&path).map_err(Error::reading(&path))?;
        // Git converts line endings per platform. They must change neither a checksum nor a stored string.
        let text = sql_file::decode(&bytes, &path)?
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        let path = path.display().to_string();
        let up = match down_sections::is_down_file(&name) {
            true => String::new(),
            false => down_sections::remove(&text),
        };
        Ok(Migration {
            steps: steps::split_file(&up, &path)?,
            steps_with_down: steps::split_file(&text, &path)?,
            version,
            name,
            path,
        })
    };
    list(directory)?.into_iter().map(read).collect()
}

/// Creates a file that is named after the current time, so that two branches get different numbers. Creates the directory if
/// necessary.
pub fn create_next(directory: &Path, title: &str) -> Result<PathBuf, Error> {
    let title = title.strip_suffix(".sql").unwrap_or(title).to_lowercase();
    let words = title.split(|c: char| !c.is_alphanumeric());
    let name = Vec::from_iter(words.filter(|word| !word.is_empty())).join("_");
    if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
        let max = NAME_CHARS_MAX;
        return Err(MigrateError::Name { max }.into());
    }
    std::fs::create_dir_all(directory).map_err(Error::writing(directory))?;
    let now = chrono::Utc::now().format("%Y%m%d%H%M%S").to_string();
    let now: i64 = now.parse().expect("the format has only digits");
    // The new file must come last, even in the same second or after a file from a fast clock.
    let last = list(directory)?.last().map_or(0, |(version, _)| *version);
    let version = now.max(last.saturating_add(1));
    let path = directory.join(format!("{version}_{name}.sql"));
    std::fs::File::create_new(&path)
        .and_then(|mut file| writeln!(file, "-- {}", name.replace('_', " ")))
        .map_err(Error::writing(&path))?;
    Ok(path)
}

/// Returns the number and name of each migration file, in order.
fn list(directory: &Path) -> Result<Vec<(i64, String)>, Error> {
    let failed = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => Error::from(MigrateError::NoDirectory {
            directory: directory.display().to_string(),
        }),
        _ => Error::Read {
            path: directory.to_owned(),
            source,
        },
    };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let name = name.to_string_lossy().into_owned();
        if let Some(version) = version_of(&name)? {
            files.push((version, name));
        }
    }
    let all = files.clone();
    files.retain(|(version, name)| {
        !all.iter()
            .any(|(number, other)| number == version && down_sections::undoes(name, other))
    });
    files.sort();
    if let Some([(_, first), (_, second)]) = files.windows(2).find(|two| two[0].0 == two[1].0) {
        let (first, second) = (first.clone(), second.clone());
        return Err(MigrateError::Duplicate { first, second }.into());
    }
    let counted = files.iter().take_while(|file| file.0 < TIME_VERSION_MIN);
    if let Some((version, (_, next))) = (1_i64..).zip(counted).find(|(n, file)| *n != file.0) {
        let next = next.clone();
        return Err(MigrateError::Gap { version, next }.into());
    }
    Ok(files)
}

/// Returns the number of a migration file, or `None` for a file that is not SQL, such as a README or an editor's backup.
fn version_of(name: &str) -> Result<Option<i64>, MigrateError> {
    let lower = name.to_ascii_lowercase();
    // Notepad appends `.txt`, and Windows hides it. Ignoring such a file would silently skip a migration.
    let is_misnamed = lower.ends_with(".sql.txt");
    if name.starts_with('.') || !(lower.ends_with(".sql") || is_misnamed) {
        return Ok(None);
    }
    let number = name.split(['_', '-', ' ', '.']).next().unwrap_or_default();
    match number.parse::<i64>() {
        Ok(version @ 1..) if !is_misnamed => Ok(Some(version)),
        _ => Err(MigrateError::FileName {
            file: name.to_owned(),
        }),
    }
}
