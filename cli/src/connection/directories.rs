//! The directories for the CLI's files, following the XDG Base Directory Specification, also on macOS.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use etcetera::base_strategy::{BaseStrategy as _, Xdg};

const DIRECTORY_NAME: &str = "kalamdb";

/// The current user's KalamDB directories. Each is `None` if there is no home directory.
#[derive(Clone, Debug, Default)]
pub struct UserDirectories {
    /// Holds the saved logins and one discovery file per running server.
    pub config: Option<PathBuf>,
    /// Holds cached tokens, which are safe to delete.
    pub cache: Option<PathBuf>,
    /// Holds the shell's history.
    pub state: Option<PathBuf>,
}

impl UserDirectories {
    #[must_use]
    pub fn from_environment() -> Self {
        Xdg::new().map_or_else(
            |_| Self::default(),
            |base| Self {
                config: Some(base.config_dir().join(DIRECTORY_NAME)),
                cache: Some(base.cache_dir().join(DIRECTORY_NAME)),
                state: base.state_dir().map(|state| state.join(DIRECTORY_NAME)),
            },
        )
    }
}

/// Atomically replaces a file with one that only its owner can read, by writing a temporary file and renaming it.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().unwrap_or_else(|| Path::new("."));
    std::fs::create_dir_all(directory)?;
    let mut file = tempfile::Builder::new()
        .prefix(".kalam-")
        .tempfile_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.persist(path).map_err(|error| error.error)?;
    Ok(())
}

/// Creates a file that only its owner can read, unless it already exists.
pub fn touch_private(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    let mut options = OpenOptions::new();
    options.append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path).map(drop)
}
