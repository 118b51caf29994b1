//! Installs a Python worker's packages for `kalam dev`. `kalam-link` comes from this build, not from a registry.

use std::env::consts::DLL_SUFFIX;
use std::fs;
use std::io::{self, Cursor, Write as _};
use std::path::Path;
use std::process::Command;

use kalam_cli_common::find_binary::find_binary;
use sha2::{Digest as _, Sha256};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};

use super::process_group::ProcessGroup;
use super::{ProjectError, REQUIREMENTS, VIRTUAL_ENVIRONMENT, print};
use crate::error::Error;

include!(concat!(env!("OUT_DIR"), "/python.rs"));

/// The checksum of the wheel and the requirements that were installed last.
const INSTALLED: &str = ".kalam/venv/installed";
/// The wheel is deleted after its installation, so its tag names no platform.
const TAG: &str = "py3-none-any";

/// Installs the packages into the project's own virtual environment, if they have changed.
pub(super) async fn install_python_packages() -> Result<(), Error> {
    let Ok(requirements) = fs::read(REQUIREMENTS) else {
        return Ok(());
    };
    // Hyphens separate the parts of a wheel's name.
    let version = env!("CARGO_PKG_VERSION").replace('-', "");
    let name = format!("{VIRTUAL_ENVIRONMENT}/kalam_link-{version}-{TAG}.whl");
    let path = Path::new(&name);
    let wheel = pack_wheel(&version, &read_native_module()?).map_err(Error::writing(path))?;
    let wanted = [Sha256::digest(&wheel).to_vec(), requirements].concat();
    if fs::read(INSTALLED).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    print("Installing the Python packages.");
    let mut create = Command::new(find_binary("python3").ok_or(ProjectError::NoPython)?);
    create.args(["-m", "venv", VIRTUAL_ENVIRONMENT]);
    ProcessGroup::spawn("python3 -m venv", &mut create)?
        .wait()
        .await?;
    // The wheel comes first, so that it satisfies a requirement for `kalam-link` before pip searches a registry.
    fs::write(path, wheel).map_err(Error::writing(path))?;
    pip_install(&["--no-index", "--force-reinstall", name.as_str()]).await?;
    fs::remove_file(path).map_err(Error::writing(path))?;
    pip_install(&["--requirement", REQUIREMENTS]).await?;
    fs::write(INSTALLED, wanted).map_err(Error::writing(Path::new(INSTALLED)))
}

/// Returns the embedded module of a distributed binary, or else the module that Cargo has built next to `kalam`.
fn read_native_module() -> Result<Vec<u8>, Error> {
    if let Some(module) = NATIVE_MODULE {
        return Ok(module.to_vec());
    }
    let name = format!("libkalam_python{DLL_SUFFIX}");
    let path = find_binary(&name).ok_or(ProjectError::NoPythonModule { name })?;
    let module = fs::read(&path).map_err(Error::reading(&path))?;
    Ok(module)
}

fn pack_wheel(version: &str, module: &[u8]) -> io::Result<Vec<u8>> {
    // A fixed time keeps the checksum stable.
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(DateTime::default());
    let mut wheel = ZipWriter::new(Cursor::new(Vec::new()));
    let info = format!("kalam_link-{version}.dist-info");
    let mut record = format!("{info}/RECORD,,\n");
    let mut add = |path: &str, content: &[u8]| -> io::Result<()> {
        record.push_str(&format!("{path},,\n"));
        wheel.start_file(path, options)?;
        wheel.write_all(content)
    };
    for &(path, content) in SOURCES {
        add(path, content)?;
    }
    add("kalam_link/_native.abi3.so", module)?;
    let metadata = format!(
        "Metadata-Version: 2.1\nName: kalam-link\nVersion: {version}\nRequires-Python: >=3.10\n"
    );
    add(&format!("{info}/METADATA"), metadata.as_bytes())?;
    let layout = format!("Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {TAG}\n");
    add(&format!("{info}/WHEEL"), layout.as_bytes())?;
    wheel.start_file(format!("{info}/RECORD"), options)?;
    wheel.write_all(record.as_bytes())?;
    Ok(wheel.finish()?.into_inner())
}

async fn pip_install(args: &[&str]) -> Result<(), Error> {
    let mut pip = Command::new(Path::new(VIRTUAL_ENVIRONMENT).join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check"])
        .args(args);
    ProcessGroup::spawn("pip install", &mut pip)?.wait().await
}
