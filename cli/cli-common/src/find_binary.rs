//! Locates the other KalamDB binaries.

use std::path::PathBuf;

/// Returns the binary called `name` from the directory of the running executable, or else from `PATH`.
#[must_use]
pub fn find_binary(name: &str) -> Option<PathBuf> {
    let sibling = std::env::current_exe().map(|path| path.with_file_name(name));
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&search_path).map(|directory| directory.join(name));
    sibling
        .into_iter()
        .chain(on_path)
        .find(|path| path.is_file())
}
