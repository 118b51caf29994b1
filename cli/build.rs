//! Embeds the files that `kalam init` writes: the example apps, and the npm package that `make ui` packs.

use std::path::Path;
use std::{env, fs, io};

const EXAMPLES: &str = "../docs/examples";
const TEMPLATES: [&str; 5] = ["chat", "notes", "editor", "sensors", "assistant"];
const PACKAGE: &str = "dist/kalam-link.tgz";
/// Generated directories, and a page whose links work only in the repository.
const SKIPPED: [&str; 4] = ["node_modules", "dist", "__pycache__", "README.md"];

fn main() -> io::Result<()> {
    let mut files = String::new();
    for template in TEMPLATES {
        embed_directory(template, &mut files)?;
    }
    // A missing path would count as changed in every build.
    let (package, watched) = match Path::new(PACKAGE).exists() {
        true => (format!("Some({})", literal(PACKAGE)?), PACKAGE),
        false => ("None".to_owned(), "."),
    };
    println!("cargo::rerun-if-changed={watched}");
    let code = format!(
        "const TEMPLATES: &[&str] = &{TEMPLATES:?};
         static FILES: &[(&str, &[u8])] = &[{files}];
         static PACKAGE: Option<&[u8]> = {package};"
    );
    let output = env::var_os("OUT_DIR").expect("cargo sets the output directory");
    fs::write(Path::new(&output).join("templates.rs"), code)
}

/// Appends the path and content of each file. Symbolic links are followed, because the examples share files through them.
fn embed_directory(directory: &str, code: &mut String) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(format!("{EXAMPLES}/{directory}"))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| !name.starts_with('.') && !SKIPPED.contains(&name.as_str()));
    names.sort();
    for name in names {
        let name = format!("{directory}/{name}");
        let path = format!("{EXAMPLES}/{name}");
        println!("cargo::rerun-if-changed={path}");
        if Path::new(&path).is_dir() {
            embed_directory(&name, code)?;
        } else {
            code.push_str(&format!("({name:?}, {}),\n", literal(&path)?));
        }
    }
    Ok(())
}

fn literal(path: &str) -> io::Result<String> {
    Ok(format!("b\"{}\"", fs::read(path)?.escape_ascii()))
}
