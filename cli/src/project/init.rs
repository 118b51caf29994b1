//! `kalam init`: copies one of the example apps, which `build.rs` has embedded, into the current directory.

use std::fs;
use std::path::Path;
use std::process::ExitCode;

use clap::builder::PossibleValuesParser;

use super::{ProjectError, print};
use crate::error::Error;

include!(concat!(env!("OUT_DIR"), "/templates.rs"));

/// The project's copy of `kalam-link`. It always matches the server, even in a build that no registry has.
const PACKAGE_PATH: &str = "vendor/kalam-link.tgz";
const GITIGNORE: &str = ".kalam\ndist\nnode_modules\n";

/// Create a web app in the current directory, which must be empty
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Example app to start from
    #[arg(default_value = TEMPLATES[0], value_parser = PossibleValuesParser::new(TEMPLATES))]
    template: String,
}

pub fn run(Args { template }: &Args) -> Result<ExitCode, Error> {
    check_empty(Path::new("."))?;
    write(PACKAGE_PATH, PACKAGE.ok_or(ProjectError::NoPackage)?)?;
    write(".gitignore", GITIGNORE.as_bytes())?;
    for (path, content) in FILES {
        match path.strip_prefix(&format!("{template}/")) {
            Some(path @ "package.json") => {
                let vendored = format!(r#""kalam-link": "file:{PACKAGE_PATH}""#);
                let text = String::from_utf8_lossy(content);
                write(
                    path,
                    text.replace(r#""kalam-link": "*""#, &vendored).as_bytes(),
                )?;
            }
            Some(path) => write(path, content)?,
            None => {}
        }
    }
    print(&format!(
        "Created the {template} app. Start it with `kalam dev`."
    ));
    Ok(ExitCode::SUCCESS)
}

/// Allows only hidden entries that no template replaces, such as `.git`.
fn check_empty(directory: &Path) -> Result<(), Error> {
    for entry in fs::read_dir(directory).map_err(Error::reading(directory))? {
        let name = entry.map_err(Error::reading(directory))?.file_name();
        let name = name.to_string_lossy().into_owned();
        if !name.starts_with('.') || name == ".gitignore" {
            return Err(ProjectError::NotEmpty { name }.into());
        }
    }
    Ok(())
}

fn write(path: &str, content: &[u8]) -> Result<(), Error> {
    let path = Path::new(path);
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, content))
        .map_err(Error::writing(path))
}
