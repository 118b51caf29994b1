//! Installs a project's npm packages for `kalam dev`, and keeps its copy of `kalam-link` at this build's version.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use sha2::{Digest as _, Sha512};

use super::init::{PACKAGE, PACKAGE_PATH};
use super::print;
use super::process_group::ProcessGroup;
use crate::error::Error;

/// The files in which npm records the wanted and the installed packages.
const LOCK_FILES: [&str; 2] = ["package-lock.json", "node_modules/.package-lock.json"];

pub(super) async fn install_npm_packages(npm: &Path) -> Result<(), Error> {
    let is_client_outdated = update_client()?;
    // npm creates this directory last, so an interrupted installation is repeated.
    if !is_client_outdated && Path::new("node_modules/.bin").exists() {
        return Ok(());
    }
    print("Installing the npm packages.");
    let mut command = Command::new(npm);
    command.args(["install", "--include=dev", "--no-audit", "--no-fund"]);
    if is_client_outdated {
        // Unless the file is named, npm takes the package with the locked checksum from its cache.
        command.arg(format!("./{PACKAGE_PATH}"));
    }
    ProcessGroup::spawn("npm install", &mut command)?
        .wait()
        .await
}

/// Replaces the project's copy of the client, if it has one. Returns whether npm has locked or installed another.
fn update_client() -> Result<bool, Error> {
    let (Some(package), Ok(vendored)) = (PACKAGE, fs::read(PACKAGE_PATH)) else {
        return Ok(false);
    };
    if vendored != package {
        fs::write(PACKAGE_PATH, package).map_err(Error::writing(Path::new(PACKAGE_PATH)))?;
        print(&format!(
            "Replaced {PACKAGE_PATH} with the client of this `kalam`. Commit it with the lock file."
        ));
    }
    let checksum = base64::engine::general_purpose::STANDARD.encode(Sha512::digest(package));
    let is_outdated = |lock: String| lock.contains(PACKAGE_PATH) && !lock.contains(&checksum);
    Ok(LOCK_FILES
        .into_iter()
        .flat_map(fs::read_to_string)
        .any(is_outdated))
}
