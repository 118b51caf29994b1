//! Checks each crate's dependencies against the layers that `docs/internals/architecture.md` describes.

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

use super::{check, files, root};

/// The workspace crates and the heavy dependencies that one crate may depend on.
struct AllowedImports {
    package: &'static str,
    workspace: &'static [&'static str],
    heavy: &'static [&'static str],
}

const TABLE: [AllowedImports; 21] = [
    AllowedImports {
        package: "kalam-link-core",
        workspace: &[],
        heavy: &[],
    },
    AllowedImports {
        package: "kalam-link",
        workspace: &["kalam-link-core"],
        heavy: &["tokio", "tokio-tungstenite", "futures", "reqwest"],
    },
    AllowedImports {
        package: "kalam-link-wasm",
        workspace: &["kalam-link-core"],
        heavy: &["wasm-bindgen", "web-sys", "js-sys", "gloo", "futures"],
    },
    AllowedImports {
        package: "kalam-rust-browser",
        workspace: &["kalam-link-wasm"],
        heavy: &["wasm-bindgen", "web-sys"],
    },
    AllowedImports {
        package: "kalam-search",
        workspace: &[],
        heavy: &[],
    },
    AllowedImports {
        package: "kalam-model",
        workspace: &["kalam-link-core", "kalam-search"],
        heavy: &[],
    },
    AllowedImports {
        package: "kalam-sql",
        workspace: &["kalam-link-core", "kalam-search", "kalam-model"],
        heavy: &["sqlparser"],
    },
    AllowedImports {
        package: "kalam-segment",
        workspace: &["kalam-model"],
        heavy: &[
            "arrow",
            "parquet",
            "object_store",
            "reqwest",
            "tokio",
            "futures",
        ],
    },
    AllowedImports {
        package: "kalam-store",
        workspace: &[
            "kalam-link-core",
            "kalam-search",
            "kalam-model",
            "kalam-segment",
        ],
        heavy: &["rocksdb", "arrow", "futures"],
    },
    AllowedImports {
        package: "kalam-engine",
        workspace: &[
            "kalam-link-core",
            "kalam-model",
            "kalam-sql",
            "kalam-segment",
            "kalam-store",
        ],
        heavy: &["tokio", "futures"],
    },
    AllowedImports {
        package: "kalam-raft",
        workspace: &["kalam-model", "kalam-store", "kalam-engine"],
        heavy: &["openraft", "tokio", "futures"],
    },
    AllowedImports {
        package: "kalam-backup",
        workspace: &[
            "kalam-model",
            "kalam-segment",
            "kalam-store",
            "kalam-engine",
        ],
        heavy: &[],
    },
    AllowedImports {
        package: "kalam-connectors",
        workspace: &[
            "kalam-model",
            "kalam-segment",
            "kalam-store",
            "kalam-engine",
        ],
        heavy: &["kafka-protocol", "reqwest", "tokio", "futures"],
    },
    AllowedImports {
        package: "kalam-pg",
        workspace: &["kalam-link-core", "kalam-model", "kalam-sql"],
        heavy: &[],
    },
    AllowedImports {
        package: "kalam-pg-catalog",
        workspace: &["kalam-link-core", "kalam-model", "kalam-sql", "kalam-pg"],
        heavy: &["sqlparser"],
    },
    AllowedImports {
        package: "kalam-dialect",
        workspace: &[
            "kalam-link-core",
            "kalam-search",
            "kalam-model",
            "kalam-sql",
            "kalam-store",
        ],
        heavy: &["datafusion", "arrow", "futures"],
    },
    AllowedImports {
        package: "kalam-executor",
        workspace: &[
            "kalam-link-core",
            "kalam-search",
            "kalam-model",
            "kalam-sql",
            "kalam-segment",
            "kalam-store",
            "kalam-engine",
            "kalam-backup",
            "kalam-connectors",
            "kalam-dialect",
        ],
        heavy: &["datafusion", "arrow", "tokio", "futures"],
    },
    AllowedImports {
        package: "kalam-server",
        workspace: &[
            "kalam-link-core",
            "kalam-model",
            "kalam-sql",
            "kalam-segment",
            "kalam-store",
            "kalam-engine",
            "kalam-raft",
            "kalam-backup",
            "kalam-connectors",
            "kalam-pg",
            "kalam-pg-catalog",
            "kalam-executor",
        ],
        heavy: &[
            "axum",
            "hyper",
            "tower",
            "tower-http",
            "rust-embed",
            "reqwest",
            "clap",
            "arrow",
            "tokio",
            "futures",
        ],
    },
    AllowedImports {
        package: "kalam-cli-common",
        workspace: &[],
        heavy: &["clap"],
    },
    AllowedImports {
        package: "kalam-cli",
        workspace: &["kalam-cli-common", "kalam-link"],
        heavy: &["clap", "tokio", "futures", "arrow", "parquet"],
    },
    AllowedImports {
        package: "kalam-bench",
        workspace: &["kalam-cli-common", "kalam-link-core"],
        heavy: &["clap", "tokio", "futures", "axum", "hyper"],
    },
];

/// Dependencies that are slow to compile or that do I/O. A crate may use only those that its row lists.
const HEAVY: [&str; 25] = [
    "arrow",
    "async-std",
    "axum",
    "clap",
    "datafusion",
    "futures",
    "gloo",
    "hyper",
    "js-sys",
    "kafka-protocol",
    "object_store",
    "openraft",
    "parquet",
    "reqwest",
    "rocksdb",
    "rust-embed",
    "smol",
    "sqlparser",
    "tokio",
    "tokio-tungstenite",
    "tonic",
    "tower",
    "tower-http",
    "wasm-bindgen",
    "web-sys",
];

/// The only dependencies that the client core may have.
const LINK_CORE_DEPENDENCIES: [&str; 5] =
    ["base64", "rmp-serde", "serde", "serde_json", "thiserror"];

fn packages() -> Vec<Package> {
    MetadataCommand::new()
        .manifest_path(root().join("Cargo.toml"))
        .no_deps()
        .other_options(["--offline".to_owned(), "--locked".to_owned()])
        .exec()
        .expect("cargo metadata reads the workspace")
        .packages
}

/// Returns the names of the dependencies of `package`, without its dev-dependencies.
fn imports(package: &Package) -> Vec<&str> {
    let shipped = |kind| matches!(kind, DependencyKind::Normal | DependencyKind::Build);
    package
        .dependencies
        .iter()
        .filter(|d| shipped(d.kind))
        .map(|d| d.name.as_str())
        .collect()
}

#[test]
fn imports_point_downwards_only() {
    let mut violations = Vec::new();
    for package in packages() {
        let name = package.name.as_str();
        let Some(allowed) = TABLE.iter().find(|row| row.package == name) else {
            violations.push(format!("{name} has no row in the import table"));
            continue;
        };
        for import in imports(&package) {
            if import.starts_with("kalam-") && !allowed.workspace.contains(&import) {
                violations.push(format!("{name} must not import {import}"));
            }
            if HEAVY.contains(&import) && !allowed.heavy.contains(&import) {
                violations.push(format!("{name} must not depend on {import}"));
            }
        }
    }
    check(&violations);
}

/// Returns a violation for each use of one of `words` in a file under `directories`.
fn uses(directories: &[&str], words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for file in files(&["rs"]).iter().filter(|file| {
        directories
            .iter()
            .any(|directory| file.path.starts_with(directory))
    }) {
        let is_used = |word: &&&str| {
            file.text
                .match_indices(**word)
                .any(|(at, _)| !file.text[..at].ends_with(char::is_alphanumeric))
        };
        found.extend(
            words
                .iter()
                .filter(is_used)
                .map(|word| format!("{} uses {word}", file.path)),
        );
    }
    found
}

#[test]
fn i14_queries_and_live_loads_do_not_depend_on_the_tier_of_a_row() {
    check(&uses(
        &[
            "server/crates/executor/src",
            "server/crates/dialect/src",
            "server/crates/engine/src/live",
        ],
        &[
            "hot::",
            "HotScan",
            "KeyScan::new",
            "StreamScan",
            "row_codec",
        ],
    ));
}

#[test]
fn no_statement_imports_the_executor() {
    check(&uses(&["server/crates/executor/src"], &["crate::executor"]));
}

#[test]
fn every_crate_is_named_after_its_directory_and_inherits_the_lints() {
    let mut violations = Vec::new();
    for package in packages() {
        let directory = package
            .manifest_path
            .parent()
            .and_then(|path| path.file_name())
            .unwrap_or_default();
        let expected = match directory {
            "native" => "kalam-link".to_owned(),
            directory => format!("kalam-{directory}"),
        };
        if package.name.as_str() != expected {
            violations.push(format!("{} is in the directory {directory}", package.name));
        }
        let manifest =
            std::fs::read_to_string(&package.manifest_path).expect("a manifest is readable");
        if !manifest.contains("[lints]\nworkspace = true") {
            violations.push(format!(
                "{} does not inherit the workspace lints",
                package.name
            ));
        }
    }
    check(&violations);
}

#[test]
fn i9_link_core_names_no_clock_no_socket_and_no_random_source() {
    let package = packages()
        .into_iter()
        .find(|p| p.name.as_str() == "kalam-link-core")
        .expect("it is a member");
    let mut violations = Vec::new();
    for import in imports(&package) {
        if !LINK_CORE_DEPENDENCIES.contains(&import) {
            violations.push(format!("link-core must not depend on {import}"));
        }
    }
    let forbidden = [
        "std::net",
        "std::fs",
        "std::env",
        "std::process",
        "std::thread",
        "SystemTime",
        "Instant",
        "RandomState",
        "HashMap",
        "HashSet",
        "println!",
        "async fn",
    ];
    for file in files(&["rs"])
        .iter()
        .filter(|file| file.path.starts_with("link-core/src/"))
    {
        for (number, line) in file.text.lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            for word in forbidden.iter().filter(|word| code.contains(**word)) {
                violations.push(format!("{}:{} uses {word}", file.path, number + 1));
            }
        }
    }
    check(&violations);
}
