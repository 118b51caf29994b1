//! Finds the project of `kalam init` that contains the working directory, and that project's server.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use super::LocalServer;
use crate::error::Error;

/// The project's file that contains the path of the data directory of `kalam dev`.
pub const DEV_DATA_POINTER: &str = ".kalam/data-dir";

/// The file next to that data directory that contains the path of the project.
pub const DEV_DATA_OWNER: &str = "project";

/// Returns the data directory of `kalam dev`, if the project has one. A moved project keeps it, but a copy does not.
pub fn dev_data(root: &Path) -> Option<PathBuf> {
    let read = |file: PathBuf| Some(PathBuf::from(OsString::from_vec(std::fs::read(file).ok()?)));
    let data = read(root.join(DEV_DATA_POINTER))?;
    let owner = read(data.with_file_name(DEV_DATA_OWNER))?;
    let is_copy = std::fs::canonicalize(&owner).is_ok_and(|owner| owner != root)
        && read(owner.join(DEV_DATA_POINTER)).as_ref() == Some(&data);
    (!is_copy).then_some(data)
}

/// Returns the root of the project that contains the working directory.
pub fn find() -> Option<PathBuf> {
    let directory = std::fs::canonicalize(".").ok()?;
    root_of(&directory).map(Path::to_owned)
}

/// Returns the server of `kalam dev`, or else the only one that keeps its data in the project.
///
/// # Errors
///
/// [`Error::NoProjectServer`] or [`Error::SeveralServers`].
pub fn server<'a>(root: &Path, servers: &'a [LocalServer]) -> Result<&'a LocalServer, Error> {
    let dev_data = dev_data(root).and_then(|data| std::fs::canonicalize(data).ok());
    if let Some(dev) = servers
        .iter()
        .find(|one| Some(&one.data_dir) == dev_data.as_ref())
    {
        return Ok(dev);
    }
    let own = Vec::from_iter(
        servers
            .iter()
            .filter(|one| root_of(&one.data_dir) == Some(root)),
    );
    match own.as_slice() {
        [] => Err(Error::NoProjectServer {
            root: root.to_owned(),
        }),
        [server] => Ok(*server),
        several => Err(Error::SeveralServers {
            urls: several.iter().map(|server| server.url.clone()).collect(),
        }),
    }
}

fn root_of(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|candidate| {
        // A manifest that is being edited may not be valid JSON.
        candidate.join("server.toml").exists()
            && std::fs::read_to_string(candidate.join("package.json"))
                .is_ok_and(|manifest| manifest.contains("\"kalam\""))
    })
}
