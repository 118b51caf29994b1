//! Checks the repository URL and the versions that standalone files have to repeat.

use super::{check, files, read};

/// Returns the first value of a key in a TOML file.
fn setting(path: &str, key: &str) -> String {
    let start = format!("{key} = ");
    let text = read(path);
    let value = text.lines().find_map(|line| line.strip_prefix(&start));
    value.expect("the file has the key").replace('"', "")
}

#[test]
fn every_project_url_matches_cargo_toml() {
    let repository = setting("Cargo.toml", "repository").replace("https://github.com/", "");
    let places = [
        ("github.com/", repository.clone()),
        ("ghcr.io/", repository.to_lowercase()),
    ];
    let mut violations = Vec::new();
    for file in files(&["md", "install.sh", "docker-compose.yml", "package.json"]) {
        for (host, name) in &places {
            if !file
                .text
                .split(host)
                .skip(1)
                .all(|rest| rest.starts_with(name))
            {
                violations.push(format!("{} has a URL other than {host}{name}", file.path));
            }
        }
    }
    check(&violations);
}

#[test]
fn versions_agree() {
    let version = setting("Cargo.toml", "version");
    let rust = setting("rust-toolchain.toml", "channel");
    for (path, text) in [
        (
            "link-ts/package.json",
            format!("\"version\": \"{version}\""),
        ),
        ("CHANGELOG.md", format!("\n## {version}")),
        (
            "packaging/kubernetes/base/stateful-set.yaml",
            format!(":{version}\n"),
        ),
        (
            "packaging/kubernetes/restore-job.yaml",
            format!(":{version}\n"),
        ),
        (
            "docs/examples/assistant/requirements.txt",
            format!("kalam-link=={version}\n"),
        ),
        ("Dockerfile", format!("/rust:{rust}-")),
    ] {
        assert!(read(path).contains(&text), "{path} lacks {text}");
    }
}
