//! Checks each crate's dependencies against the layers that `docs/internals/architecture.md` describes.

use cargo_metadata::{DependencyKind, MetadataCommand, Package};

use super::{check, files, root};

/// The workspace crates and the heavy dependencies that each crate may depend on. Names omit the prefix `kalam-`.
const ALLOWED_IMPORTS: &str = "
link-core     | |
tls           | |
link          | link-core tls | futures reqwest tokio tokio-tungstenite
python        | link | futures tokio
link-wasm     | link-core | futures js-sys wasm-bindgen web-sys
link-npm      | link-wasm |
rust-browser  | link-wasm | wasm-bindgen web-sys
cli-common    | | clap tokio
cli           | link tls cli-common | arrow clap futures parquet tokio
bench         | link-core cli-common | axum clap futures hyper tokio
search        | |
model         | link-core search |
functions     | link-core search model | sqlparser
sql           | link-core search model functions | sqlparser
direct-read   | link-core search model functions sql | sqlparser
policy        | link-core model functions sql | sqlparser
segment       | link-core tls model | arrow futures object_store parquet reqwest tokio
range-cache   | |
store         | link-core search model segment range-cache | arrow futures rocksdb
state         | link-core model sql segment store | futures tokio
live          | link-core model sql segment store state | futures tokio
jobs          | model segment store state | futures tokio
engine        | link-core model sql segment store state live jobs | futures tokio
raft          | tls model store state live | futures openraft tokio
connectors    | link-core tls model segment store engine | futures kafka-protocol reqwest tokio
backup        | model sql segment store engine | arrow futures tokio
arrow-results | link-core model functions segment | arrow
query-runtime | link-core model sql segment arrow-results store engine connectors backup | arrow futures tokio
planner-rules | link-core search model sql segment arrow-results | arrow datafusion futures
planner       | link-core search model sql segment arrow-results store engine query-runtime planner-rules | arrow datafusion futures tokio
routines      | link-core model functions sql policy engine query-runtime |
query         | link-core search model sql direct-read store engine backup query-runtime routines | arrow futures sqlparser tokio
executor      | link-core model sql policy segment store engine connectors backup query-runtime routines query | arrow futures tokio
serving       | link-core tls model segment store engine raft backup executor | axum futures reqwest tokio
postgres      | link-core model sql engine executor serving | futures sqlparser tokio
server        | link-core model segment store engine raft connectors backup planner executor serving postgres | arrow axum clap futures hyper reqwest rust-embed tokio tower tower-http
testkit       | |
tidy          | |
";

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
    ["base64", "hifijson", "serde", "serde_json", "thiserror"];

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

fn allowed_imports(package: &str) -> Option<Vec<&'static str>> {
    ALLOWED_IMPORTS.lines().find_map(|row| {
        let mut names = row.split_whitespace();
        (names.next()? == package.strip_prefix("kalam-")?).then(|| names.collect())
    })
}

#[test]
fn imports_point_downwards_only() {
    let mut violations = Vec::new();
    for package in packages() {
        let name = package.name.as_str();
        let Some(allowed) = allowed_imports(name) else {
            violations.push(format!("{name} has no row in the import table"));
            continue;
        };
        for import in imports(&package) {
            let is_restricted = import.starts_with("kalam-") || HEAVY.contains(&import);
            if is_restricted && !allowed.contains(&import.trim_start_matches("kalam-")) {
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
            "server/crates/execution/executor/src",
            "server/crates/execution/planner-rules/src",
            "server/crates/execution/planner/src",
            "server/crates/execution/query-runtime/src",
            "server/crates/runtime/live/src",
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

/// The parser, and the modules that resolve the names of a query.
const FROM_ITEM_READERS: [&str; 5] = [
    "server/crates/sql/sql/",
    "server/crates/sql/direct-read/src/compile",
    "server/crates/execution/planner-rules/",
    "server/crates/api/postgres/src/catalog/compile/",
    "server/crates/execution/routines/src/compile/column_scopes/",
];

/// Other code uses `kalam_sql::from_items`.
#[test]
fn only_the_parser_and_the_binders_interpret_from_items() {
    let mut found = uses(
        &["server/crates", "server/src"],
        &["TableFactor::", "JoinOperator"],
    );
    found.retain(|violation| {
        let mut allowed = FROM_ITEM_READERS
            .iter()
            .chain(&["server/crates/testing/tidy/"]);
        !allowed.any(|path| violation.starts_with(path))
    });
    check(&found);
}

#[test]
fn no_statement_imports_the_executor() {
    check(&uses(
        &["server/crates/execution/executor/src"],
        &["crate::executor"],
    ));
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
