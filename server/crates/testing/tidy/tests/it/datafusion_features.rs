//! Pins the versions and features of the crates that DataFusion is compiled from.
//!
//! Cargo unifies features across the workspace. A feature that any crate enables in `rustls` or `tokio` therefore
//! recompiles `object_store`, and with it most of DataFusion.

use std::collections::BTreeSet;
use std::process::Command;
use std::{env, fs};

use super::{read, root};

const LIST: &str = "server/crates/testing/tidy/datafusion-features.txt";

const HEADER: &str = "\
# The crates that DataFusion is compiled from on x86-64 Linux, with their features in a build of the workspace and its tests.
# The lines that start with `server:` apply instead in a build of the server alone.
# To update this list, run: KALAMDB_UPDATE_REFERENCE=1 cargo tidy
";

#[test]
fn the_dependencies_of_datafusion_keep_their_features() {
    let workspace = dependencies(&[]);
    let server = dependencies(&["--package", "kalam-server", "--edges", "no-dev"]);
    let mut current = HEADER.to_owned();
    current.extend(workspace.iter().map(|line| format!("{line}\n")));
    let differences = server.difference(&workspace);
    current.extend(differences.map(|line| format!("server: {line}\n")));
    if env::var_os("KALAMDB_UPDATE_REFERENCE").is_some() {
        fs::write(root().join(LIST), &current).expect("the list is writable");
    }

    let pinned = read(LIST);
    let [pinned, current] = [&pinned, &current].map(|text| BTreeSet::from_iter(text.lines()));
    let removed = pinned
        .difference(&current)
        .map(|line| format!("- {line}\n"));
    let added = current
        .difference(&pinned)
        .map(|line| format!("+ {line}\n"));
    let changes = String::from_iter(removed.chain(added));
    assert!(
        changes.is_empty(),
        "this change recompiles DataFusion, because its dependencies differ from {LIST}:\n\n{changes}\n\
         `cargo tree --edges features --invert CRATE@VERSION` shows what enables each feature.\n\
         If the change is intended, run: KALAMDB_UPDATE_REFERENCE=1 cargo tidy"
    );
}

/// Returns the name, version and features of DataFusion and of each crate below it. `build` has the Cargo options that
/// select the build. Cargo's metadata cannot tell this, because it merges the features of all builds.
fn dependencies(build: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .current_dir(root())
        .args(["tree", "--locked", "--package", "datafusion"])
        .args(["--target", "x86_64-unknown-linux-gnu", "--color", "never"])
        .args(["--prefix", "none", "--format", "{p} {f}"])
        .args(build)
        .output()
        .expect("cargo is installed");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    // Cargo prints one tree per package in alphabetical order, with an empty line between two trees.
    let trees = String::from_utf8_lossy(&output.stdout);
    let tree = trees.lines().take_while(|line| !line.is_empty());
    tree.map(|line| line.trim_end_matches("(*)").trim_end().to_owned())
        .collect()
}
