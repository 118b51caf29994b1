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
    let repository = setting("Cargo.toml", "repository").replace("https://", "");
    let image = repository
        .to_lowercase()
        .replace("github.com/", "ghcr.io/")
        .replace("github.invalid/", "ghcr.invalid/");
    let places = [
        ("github.com/", &repository),
        ("github.invalid/", &repository),
        ("ghcr.io/", &image),
        ("ghcr.invalid/", &image),
    ];
    let mut violations = Vec::new();
    for file in files(&[
        "md",
        "install.sh",
        "docker-compose.yml",
        "package.json",
        "stateful-set.yaml",
        "restore-job.yaml",
        "prometheus-alerts.yml",
        "grafana-dashboard.json",
    ]) {
        for (host, url) in places {
            let mut found = file.text.match_indices(host);
            if !found.all(|(start, _)| file.text[start..].starts_with(url.as_str())) {
                violations.push(format!("{} has a URL other than {url}", file.path));
            }
        }
    }
    check(&violations);
}

#[test]
fn every_release_job_sets_the_repository_after_its_checkout() {
    let workflow = read(".github/workflows/release.yml");
    for rest in workflow.split("actions/checkout@").skip(1) {
        let step = rest.lines().nth(1).unwrap_or_default();
        assert!(step.contains("packaging/set-repository.sh"), "{step}");
    }
}

/// Anyone can register a name under which no release is published.
#[test]
fn our_packages_are_never_installed_from_a_registry() {
    let installers = ["npm install ", "npm i ", "pip install ", "cargo add "];
    let mut violations = Vec::new();
    for file in files(&["md", "requirements.txt"]) {
        for command in file.text.split(['\n', '`']) {
            let installs = file.path.ends_with(".txt")
                || installers.iter().any(|name| command.contains(*name));
            let is_local = command.contains("--git file:") || command.contains("--path ");
            let mut words = command.split([' ', '"', '\'']);
            if installs && !is_local && words.any(|word| word.starts_with("kalam-link")) {
                violations.push(format!("{} has `{command}`", file.path));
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
        ("Dockerfile", format!("/rust:{rust}-")),
    ] {
        assert!(read(path).contains(&text), "{path} lacks {text}");
    }
}
