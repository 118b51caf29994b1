//! Embeds the files that `kalam init` writes: the templates, and the npm package that `make ui` packs.
//! Also embeds the Python package that `kalam dev` installs.

use std::path::Path;
use std::{env, fs, io};

const TEMPLATES: [&str; 6] = ["chat", "notes", "editor", "sensors", "assistant", "ai-sdk"];
const PACKAGE: &str = "dist/kalam-link.tgz";
const PYTHON: &str = "../link-core/python";
/// The variable with the absolute path of the Python package's native module. Only `packaging/build.sh` sets it, because
/// the module has to be built first.
const NATIVE_MODULE: &str = "KALAM_PYTHON_MODULE";
/// Generated files and directories. Each matches the end of a path.
const SKIPPED: [&str; 4] = ["node_modules", "dist", "__pycache__", "_native.abi3.so"];

fn main() -> io::Result<()> {
    let mut files = String::new();
    for template in TEMPLATES {
        embed_directory("templates", template, &mut files)?;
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
         pub(super) static PACKAGE: Option<&[u8]> = {package};"
    );
    let output = env::var_os("OUT_DIR").expect("cargo sets the output directory");
    fs::write(Path::new(&output).join("templates.rs"), code)?;
    fs::write(Path::new(&output).join("python.rs"), embed_python()?)
}

fn embed_python() -> io::Result<String> {
    let mut sources = String::new();
    embed_directory(PYTHON, "kalam_link", &mut sources)?;
    println!("cargo::rerun-if-env-changed={NATIVE_MODULE}");
    let module = match env::var(NATIVE_MODULE) {
        Ok(path) => format!("Some(include_bytes!({path:?}))"),
        Err(_) => "None".to_owned(),
    };
    Ok(format!(
        "static SOURCES: &[(&str, &[u8])] = &[{sources}];
         static NATIVE_MODULE: Option<&[u8]> = {module};"
    ))
}

/// Appends the path and content of each file. Symbolic links are followed, because the templates share files through them.
fn embed_directory(root: &str, directory: &str, code: &mut String) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(format!("{root}/{directory}"))? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| {
        let path = Path::new(directory).join(name);
        !name.starts_with('.') && !SKIPPED.iter().any(|end| path.ends_with(end))
    });
    names.sort();
    for name in names {
        let name = format!("{directory}/{name}");
        let path = format!("{root}/{name}");
        println!("cargo::rerun-if-changed={path}");
        if Path::new(&path).is_dir() {
            embed_directory(root, &name, code)?;
        } else {
            code.push_str(&format!("({name:?}, {}),\n", literal(&path)?));
        }
    }
    Ok(())
}

fn literal(path: &str) -> io::Result<String> {
    Ok(format!("b\"{}\"", fs::read(path)?.escape_ascii()))
}
