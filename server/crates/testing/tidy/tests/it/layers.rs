//! Checks that the top-level modules of a layered crate import only from the modules below them.
//!
//! The table in the module comment of the crate's `lib.rs` or `main.rs` lists its modules from top to bottom. Test code is exempt.

use std::collections::BTreeMap;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::{File, check, files};

const LAYERED_CRATES: [&str; 14] = [
    "api/postgres",
    "api/serving",
    "execution/executor",
    "execution/planner-rules",
    "execution/query",
    "execution/query-runtime",
    "execution/routines",
    "runtime/backup",
    "runtime/connectors",
    "runtime/engine",
    "runtime/jobs",
    "runtime/live",
    "runtime/raft",
    "runtime/state",
];

#[test]
fn modules_import_only_from_lower_layers() {
    let sources = files(&["rs"]);
    let of_server = |name| violations(&format!("server/crates/{name}/src/"), "lib", &sources);
    check(&LAYERED_CRATES.map(of_server).concat());
    check(&violations("cli/src/", "main", &sources));
}

#[test]
fn upward_imports_are_found_in_every_spelling() {
    let check_file = |path: &str, text: &str| {
        let lib =
            "//! | `high` | |\n//! | `low` | |\npub use high::{Run as Start}; pub use low::Row;";
        let sources = [("lib.rs", lib), (path, text)].map(|(path, text)| File {
            path: format!("src/{path}"),
            text: text.to_owned(),
        });
        violations("src/", "lib", &sources).len()
    };
    for (path, text, expected) in [
        ("low.rs", "use crate::high::Run;", 1),
        ("low.rs", "use crate::{low::Row, high::{self, Run}};", 1),
        ("low.rs", "use crate::Start;", 1),
        ("low.rs", "use crate::*;", 1),
        ("low.rs", "use crate::DefinedInLib;", 1),
        ("low.rs", "fn f() { g!(super::high::run()) }", 1),
        ("low.rs", "mod inner { use super::super::high; }", 1),
        ("low/child.rs", "use super::super::high;", 1),
        ("unlisted.rs", "", 1),
        ("high.rs", "use crate::{Row, high::Run, low};", 0),
        ("low/child.rs", "use super::high; // crate::high", 0),
        ("low.rs", "#[cfg(test)] mod tests { use crate::high; }", 0),
        ("low/tests.rs", "use crate::high;", 0),
    ] {
        assert_eq!(check_file(path, text), expected, "{path}: {text}");
    }
}

fn violations(directory: &str, root: &str, sources: &[File]) -> Vec<String> {
    let lib_path = format!("{directory}{root}.rs");
    let Some(lib) = sources.iter().find(|file| file.path == lib_path) else {
        return vec![format!("{lib_path} does not exist")];
    };
    let ranks = ranks(&lib.text);
    let mut violations = Vec::new();
    for File { path, text } in sources {
        let Some(module_path) = path.strip_prefix(directory) else {
            continue;
        };
        let modules: Vec<&str> = module_path.trim_end_matches(".rs").split('/').collect();
        if modules == [root] || modules.contains(&"tests") {
            continue;
        }
        let Some(own_rank) = ranks.get(modules[0]) else {
            violations.push(format!("{path}: its module is not listed in {lib_path}"));
            continue;
        };
        for name in root_imports(tokens(text), modules.len()) {
            // An item without a rank is defined in `lib.rs`, which is above every module.
            if ranks.get(&name).is_none_or(|rank| rank < own_rank) {
                violations.push(format!(
                    "{path} imports `crate::{name}` from a higher layer"
                ));
            }
        }
    }
    violations
}

/// Returns the position in the layer table of each module and each re-exported name. The top layer is 0.
fn ranks(lib: &str) -> BTreeMap<String, usize> {
    let modules = lib
        .lines()
        .filter_map(|line| Some(line.strip_prefix("//! | `")?.split_once('`')?.0.to_owned()));
    let mut ranks: BTreeMap<String, usize> = modules.zip(0..).collect();
    for statement in split_at(tokens(lib), ';') {
        let names = identifiers(statement);
        if let Some(start) = names.iter().position(|name| name == "use") {
            // Other crates are below every module.
            let rank = *ranks.get(&names[start + 1]).unwrap_or(&usize::MAX);
            for name in &names[start + 2..] {
                ranks.entry(name.clone()).or_insert(rank);
            }
        }
    }
    ranks
}

/// Returns the names that code, `depth` modules below the crate root, takes from the root.
fn root_imports(tokens: Vec<TokenTree>, depth: usize) -> Vec<String> {
    let words: Vec<String> = tokens.iter().map(word).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let to_root = ["super", ":", ":"].repeat(depth);
    let mut names = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let before = &words[..index];
        if before.ends_with(&["crate", ":", ":"]) || before.ends_with(&to_root) {
            match token {
                TokenTree::Group(list) => {
                    let paths = split_at(list.stream(), ',');
                    names.extend(paths.iter().filter_map(|path| path.first().map(word)));
                }
                name => names.push(word(name)),
            }
        } else if let TokenTree::Group(group) = token {
            let inner = group.stream().into_iter().collect();
            match before {
                [.., "[cfg(test)]", "mod", _] => {}
                [.., "mod", _] => names.extend(root_imports(inner, depth + 1)),
                _ => names.extend(root_imports(inner, depth)),
            }
        }
    }
    names
}

fn tokens(text: &str) -> Vec<TokenTree> {
    let stream: TokenStream = text.parse().expect("a source file has valid tokens");
    stream.into_iter().collect()
}

/// Returns the text of a token without spaces. Of the groups, only attributes and other brackets have a text.
fn word(token: &TokenTree) -> String {
    match token {
        TokenTree::Group(group) if group.delimiter() != Delimiter::Bracket => String::new(),
        token => token.to_string().replace(' ', ""),
    }
}

fn split_at(tokens: impl IntoIterator<Item = TokenTree>, separator: char) -> Vec<Vec<TokenTree>> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    tokens
        .split(|token| matches!(token, TokenTree::Punct(punct) if punct.as_char() == separator))
        .map(<[TokenTree]>::to_vec)
        .collect()
}

fn identifiers(tokens: impl IntoIterator<Item = TokenTree>) -> Vec<String> {
    let nested = tokens.into_iter().flat_map(|token| match token {
        TokenTree::Ident(name) => vec![name.to_string()],
        TokenTree::Group(group) => identifiers(group.stream()),
        TokenTree::Punct(_) | TokenTree::Literal(_) => Vec::new(),
    });
    nested.collect()
}
