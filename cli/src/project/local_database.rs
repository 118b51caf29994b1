//! The place of a project's local database. It is outside the project, whose files development servers such as Vite serve.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::ProjectError;
use super::process_group::ProcessGroup;
use crate::connection::{DEV_DATA_OWNER, DEV_DATA_POINTER, UserDirectories, dev_data};
use crate::error::Error;

/// The data directory of a project that an earlier version has run.
const DATA_IN_PROJECT: &str = ".kalam/data";

/// Returns the data directory of the current project, which the server creates. The caller must hold the project's lock.
pub(super) async fn prepare() -> Result<PathBuf, Error> {
    let root = fs::canonicalize(".").map_err(Error::reading(Path::new(".")))?;
    let must_move = Path::new(DATA_IN_PROJECT).exists();
    let data = match dev_data(&root) {
        Some(data) if !must_move => data,
        _ => create_parent(&root)?.join("data"),
    };
    let (owner, pointer) = (
        data.with_file_name(DEV_DATA_OWNER),
        root.join(DEV_DATA_POINTER),
    );
    for (file, path) in [(owner, &root), (pointer, &data)] {
        fs::write(&file, path.as_os_str().as_encoded_bytes()).map_err(Error::writing(&file))?;
    }
    if must_move {
        // Unlike `fs::rename`, it works across file systems.
        let mut command = Command::new("mv");
        command.arg(DATA_IN_PROJECT).arg(&data);
        ProcessGroup::spawn("mv", &mut command)?.wait().await?;
    }
    Ok(data)
}

/// Creates a directory with a unique name that starts with the project's.
fn create_parent(root: &Path) -> Result<PathBuf, Error> {
    let state = UserDirectories::from_environment().state;
    let projects = state.ok_or(ProjectError::NoHome)?.join("projects");
    let prefix = format!("{}-", root.file_name().unwrap_or_default().display());
    fs::create_dir_all(&projects)
        .and_then(|()| {
            tempfile::Builder::new()
                .prefix(&prefix)
                .tempdir_in(&projects)
        })
        .map(tempfile::TempDir::keep)
        .map_err(Error::writing(&projects))
}
