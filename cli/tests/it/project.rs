//! The errors of `kalam init` and `kalam dev`. The npm package's tests run the apps in a browser.

use std::fs;
use std::path::Path;
use std::process::Command;

use kalam_testkit::isolate;

fn check_error(home: &Path, args: &[&str], expected: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
    isolate(&mut command, home);
    let output = command.current_dir(home).args(args).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{args:?}");
    assert!(errors.contains(expected), "{args:?}: {errors}");
}

#[test]
fn init_overwrites_nothing() {
    for name in ["package.json", ".gitignore"] {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        check_error(home, &["init", "shop"], "chat, notes, editor, sensors");
        fs::write(home.join(name), "mine").unwrap();
        check_error(home, &["init"], &format!("it contains `{name}`"));
        assert_eq!(fs::read_dir(home).unwrap().count(), 1);
        assert_eq!(fs::read_to_string(home.join(name)).unwrap(), "mine");
    }
}

#[test]
fn dev_needs_a_project_and_accepts_no_other_server() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    check_error(home, &["dev"], "create one with `kalam init`");
    check_error(
        home,
        &["dev", "--instance", "production"],
        "does not accept",
    );
    fs::write(home.join("package.json"), "{}").unwrap();
    fs::write(home.join("server.toml"), "").unwrap();
    fs::create_dir(home.join("migrations")).unwrap();
    check_error(home, &["dev"], "missing field `kalam`");
    assert!(!home.join(".kalam").exists());
}
