//! Repository checks: allowed imports, file lengths, required tests and required documentation. `docs/internals/architecture.md`
//! and `docs/internals/style.md` give the reasons for the rules.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

mod datafusion_features;
mod docs;
mod error_reference;
mod imports;
mod layers;
mod release;
mod sources;

const SOURCE_LINES_MAX: usize = 800;

/// Directories that contain only generated or third-party files.
const SKIPPED_DIRECTORIES: [&str; 7] = [
    ".git",
    "target",
    "node_modules",
    "dist",
    "pkg",
    "data",
    "snapshots",
];

/// Returns the root of the repository. The path is read at run time, because the test may have been compiled in another
/// clone.
fn root() -> PathBuf {
    Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets the package directory"))
        .join("../../../..")
        .canonicalize()
        .expect("the workspace is three directories up")
}

/// A text file of the repository.
struct File {
    /// Relative to the root, with `/`.
    path: String,
    text: String,
}

/// Returns every file with one of these extensions or exact names, sorted by path.
fn files(wanted: &[&str]) -> Vec<File> {
    let root = root();
    let mut found = Vec::new();
    let mut directories = vec![root.clone()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a directory of the repository is readable") {
            let path = entry
                .expect("a directory of the repository is readable")
                .path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            if path.is_dir() {
                // The npm package has a generated copy of the manual.
                if !SKIPPED_DIRECTORIES.contains(&name.as_str()) && !path.ends_with("link-ts/docs")
                {
                    directories.push(path);
                }
                continue;
            }
            let extension = path.extension().unwrap_or_default().to_string_lossy();
            if !wanted.iter().any(|w| *w == extension || *w == name) {
                continue;
            }
            if let Ok(text) = fs::read_to_string(&path) {
                let relative = path
                    .strip_prefix(&root)
                    .expect("the walk begins at the root");
                found.push(File {
                    path: relative.to_string_lossy().replace('\\', "/"),
                    text,
                });
            }
        }
    }
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Fails with every violation, not only the first.
fn check(violations: &[String]) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

#[test]
fn every_invariant_has_a_test_named_after_it() {
    let stated: BTreeSet<u32> = read("docs/internals/invariants.md")
        .lines()
        .filter_map(|line| line.strip_prefix("- **I")?.split_once("**")?.0.parse().ok())
        .collect();
    assert_eq!(
        stated,
        (1..=26).collect(),
        "docs/internals/invariants.md states each invariant as `- **In** …`"
    );

    let mut tested = BTreeSet::new();
    for file in files(&["rs"]) {
        for line in file.text.lines() {
            let name = line
                .trim_start()
                .trim_start_matches("async ")
                .strip_prefix("fn i");
            if let Some((number, _)) = name.and_then(|name| name.split_once('_')) {
                tested.extend(number.parse::<u32>());
            }
        }
    }
    let violations: Vec<String> = stated
        .difference(&tested)
        .map(|number| format!("I{number} has no test named `i{number}_…`"))
        .collect();
    check(&violations);
}

#[test]
fn cargo_lock_has_one_copy_of_what_datafusion_pins() {
    let lock = read("Cargo.lock");
    let mut violations = Vec::new();
    for name in [
        "sqlparser",
        "arrow",
        "parquet",
        "object_store",
        "datafusion",
    ] {
        let line = format!("name = \"{name}\"");
        let copies = lock.lines().filter(|found| **found == line).count();
        if copies != 1 {
            violations.push(format!("Cargo.lock has {copies} copies of {name}"));
        }
    }
    check(&violations);
}
