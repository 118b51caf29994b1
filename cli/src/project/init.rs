//! `kalam init`: copies one of the example apps, which `build.rs` has embedded, into the current directory.

mod existing_app;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use clap::builder::PossibleValuesParser;

use super::{MANIFEST, ProjectError, REQUIREMENTS, print};
use crate::error::Error;
use existing_app::{ExistingApp, Framework};

include!(concat!(env!("OUT_DIR"), "/templates.rs"));

/// The project's copy of `kalam-link`. It always matches the server, even in a build that no registry has.
pub(super) const PACKAGE_PATH: &str = "vendor/kalam-link.tgz";
const GITIGNORE: &str = ".env\n.env.*\n.kalam\n__pycache__\ndist\nnode_modules\n";
/// The files of every new project, unless its template has its own.
const DEFAULT_FILES: [(&str, &str); 3] = [
    (".gitignore", GITIGNORE),
    ("AGENTS.md", include_str!("init/project-agents.md")),
    ("README.md", include_str!("init/project-readme.md")),
];
const COMPOSE_FILE: &str = "docker-compose.yml";
const PYTHON_WORKER: &str = "worker.py";
/// The template that has no screens, because it only extends a Next.js app that uses `useChat`.
const AI_SDK: &str = "ai-sdk";

/// The contents of files by their paths.
type Files = BTreeMap<String, Vec<u8>>;

/// Create a web app in this directory, or add KalamDB to a Vite, Next.js or Expo app
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Example app to start from
    #[arg(default_value = TEMPLATES[0], value_parser = PossibleValuesParser::new(TEMPLATES))]
    template: String,
    /// Use the Python worker of the assistant
    #[arg(long)]
    python: bool,
}

pub fn run(args: &Args) -> Result<ExitCode, Error> {
    let (template, app) = (&args.template, ExistingApp::find());
    let mut files = files_of(args)?;
    if template == AI_SDK && app.as_ref().map(|app| app.framework) != Some(Framework::Next) {
        return Err(ProjectError::NoNextApp.into());
    }
    if app.is_none() {
        check_empty(Path::new("."))?;
    }
    let package = PACKAGE.ok_or(ProjectError::NoPackage)?;
    files.insert(PACKAGE_PATH.to_owned(), package.to_vec());
    if let Some(app) = app {
        match template.as_str() {
            AI_SDK => app.add_routes(files)?,
            _ => app.add_backend(files)?,
        }
    } else {
        for (path, text) in DEFAULT_FILES {
            files.entry(path.to_owned()).or_insert_with(|| text.into());
        }
        write(&files)?;
        print(&format!(
            "Created the {template} app. Start it with `kalam dev`."
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the template's files, with one of its workers.
fn files_of(Args { template, python }: &Args) -> Result<Files, ProjectError> {
    let prefix = format!("{template}/");
    let own = FILES
        .iter()
        .filter_map(|(path, content)| Some((path.strip_prefix(&prefix)?, content)));
    let mut files =
        Files::from_iter(own.map(|(path, content)| (path.to_owned(), content.to_vec())));
    let vendored = format!(r#""kalam-link": "file:{PACKAGE_PATH}""#);
    let mut manifest = String::from_utf8_lossy(&files[MANIFEST])
        .replace(r#""kalam-link": "file:../../../link-ts""#, &vendored);
    if !python {
        files.retain(|path, _| !path.ends_with(".py") && path != REQUIREMENTS);
    } else if files.contains_key(PYTHON_WORKER) {
        files.retain(|path, _| path != "worker.ts" && !path.starts_with("worker/"));
        let compose =
            String::from_utf8_lossy(&files[COMPOSE_FILE]).replace("node-worker", "python-worker");
        files.insert(COMPOSE_FILE.to_owned(), compose.into());
        let is_provider = |line: &str| line.contains("@ai-sdk/") && !line.contains("@ai-sdk/react");
        let is_needed = |line: &&str| !is_provider(line);
        manifest = String::from_iter(manifest.split_inclusive('\n').filter(is_needed));
        manifest = manifest
            .replace("node worker.ts", "python3 worker.py")
            .replace(",\n  }", "\n  }");
    } else {
        return Err(ProjectError::NoPythonWorker);
    }
    files.insert(MANIFEST.to_owned(), manifest.into());
    Ok(files)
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

fn write(files: &Files) -> Result<(), Error> {
    files.iter().try_for_each(|(path, content)| {
        let path = Path::new(path);
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(path, content))
            .map_err(Error::writing(path))
    })
}
