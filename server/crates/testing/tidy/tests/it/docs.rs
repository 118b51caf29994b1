//! Checks that the links in the documentation resolve, and that its index is complete.

use std::path::Path;

use super::{check, files, read, root};

/// Returns the line number and target of each `[text](target)` link outside code blocks.
fn links(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut in_code = false;
    for (number, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        }
        if in_code {
            continue;
        }
        for part in line.split("](").skip(1) {
            if let Some((target, _)) = part.split_once(')') {
                found.push((number + 1, target.to_owned()));
            }
        }
    }
    found
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.chars()
        .filter_map(|c| match c {
            ' ' => Some('-'),
            c if c.is_alphanumeric() || c == '-' || c == '_' => Some(c),
            _ => None,
        })
        .collect()
}

#[test]
fn documentation_links_resolve() {
    let mut violations = Vec::new();
    for file in files(&["md"]) {
        for (number, target) in links(&file.text) {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            let (path, fragment) = target.split_once('#').unwrap_or((&target, ""));
            let here = root().join(&file.path);
            let there = if path.is_empty() {
                here
            } else {
                here.parent().expect("a file has a parent").join(path)
            };
            if !there.exists() {
                violations.push(format!(
                    "{}:{number} links to {target}, which does not exist",
                    file.path
                ));
                continue;
            }
            if fragment.is_empty() || there.is_dir() {
                continue;
            }
            let text = std::fs::read_to_string(&there).unwrap_or_default();
            if !text
                .lines()
                .any(|line| line.starts_with('#') && anchor(line) == fragment)
            {
                violations.push(format!(
                    "{}:{number} links to {target}, which has no such heading",
                    file.path
                ));
            }
        }
    }
    check(&violations);
}

/// The site has only the pages of the index. A README stands for the other pages of its directory.
#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let mut violations = Vec::new();
    for file in files(&["md"]) {
        let Some(page) = file
            .path
            .strip_prefix("docs/")
            .filter(|page| *page != "README.md")
        else {
            continue;
        };
        let readme = Path::new(page).with_file_name("README.md");
        let is_listed = |path: &Path| index.contains(&format!("]({}) |", path.display()));
        if !is_listed(Path::new(page)) && !is_listed(&readme) {
            violations.push(format!("docs/README.md does not list {page}"));
        }
    }
    check(&violations);
}
