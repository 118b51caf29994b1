//! Generates the configuration reference page, which a test compares with the documentation.

use std::fmt::Write as _;

use super::{Config, Entry};

const INTRODUCTION: &str = "\
# Configuration

Every setting has a default. You can override it in three places, listed from lowest to highest precedence:

1. A TOML file: `kalamdb-server --config server.toml`. An unknown key is an error.
2. An environment variable.
3. The command line: `--host`, `--port` and `--data-dir`.

Two commands help you check a configuration:

- `kalamdb-server --print-config` prints every setting with its value and source. Secrets are redacted.
- `kalamdb-server --check-config` validates the configuration, reports any error and exits.

<!-- Generated from the source. To update: KALAMDB_UPDATE_REFERENCE=1 make test-one IN=--lib NAME=config:: -->
";

/// Returns the text of `docs/reference/config.md`.
pub(super) fn reference() -> String {
    let entries = Config::default().entries();
    let mut page = INTRODUCTION.to_owned();
    append_section("", "", &entries, &mut page);
    for (section, description) in Config::SECTIONS {
        append_section(section, description, &entries, &mut page);
    }
    page
}

fn append_section(section: &str, description: &str, entries: &[Entry], page: &mut String) {
    page.push('\n');
    let heading = if section.is_empty() {
        "Top level".to_owned()
    } else {
        format!("`[{section}]`")
    };
    let _ = write!(page, "## {heading}\n\n");
    if !description.is_empty() {
        let _ = write!(
            page,
            "{}\n\n",
            description.split_whitespace().collect::<Vec<_>>().join(" ")
        );
    }
    page.push_str("| Setting | Environment | Default | Meaning |\n|---|---|---|---|\n");
    for entry in entries.iter().filter(|entry| entry.section == section) {
        let default = entry
            .default
            .as_deref()
            .map_or_else(|| "none".to_owned(), |value| format!("`{value}`"));
        let _ = writeln!(
            page,
            "| `{}` | `{}` | {default} | {} |",
            entry.path,
            entry.variable(),
            entry.description.replace('|', "\\|"),
        );
    }
}
