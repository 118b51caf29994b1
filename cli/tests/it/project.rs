//! The errors of `kalam init` and `kalam dev`. The npm package's tests run the apps in a browser.

use std::fs;
use std::path::Path;
use std::process::Command;

use kalam_testkit::isolate;

use crate::test_server::Server;

fn check_error(home: &Path, args: &[&str], expected: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
    isolate(&mut command, home);
    let output = command.current_dir(home).args(args).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{args:?}");
    assert!(errors.contains(expected), "{args:?}: {errors}");
}

/// Runs `kalam dev --check` in a project with a migration and one other file. Returns whether it succeeded, and its output.
fn dev_check(migration: &str, (name, text): (&str, &str)) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let manifest =
        r#"{"kalam": {"types": {"default": "schema.ts"}, "statements": "statements.d.ts"}}"#;
    fs::create_dir(home.join("migrations")).unwrap();
    fs::write(home.join("package.json"), manifest).unwrap();
    fs::write(home.join("server.toml"), "").unwrap();
    fs::write(home.join("migrations/1.sql"), migration).unwrap();
    fs::write(home.join(name), text).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
    isolate(&mut command, home);
    let output = command
        .current_dir(home)
        .args(["dev", "--check"])
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

#[test]
fn a_check_loads_the_seed_file_after_the_migrations() {
    let table = "CREATE SHARED TABLE t (id INT PRIMARY KEY)";
    let (succeeds, output) = dev_check(table, ("seed.sql", "INSERT INTO t VALUES (1);"));
    assert!(succeeds && output.contains("Loaded seed.sql."), "{output}");
    let (succeeds, output) = dev_check(table, ("seed.sql", "\nINSERT INTO wrong VALUES (1);"));
    assert!(!succeeds && output.contains("seed.sql:2"), "{output}");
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
fn the_ai_sdk_template_needs_a_next_app() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    check_error(home, &["init", "ai-sdk"], "needs a Next.js app");
    let manifest = r#"{"devDependencies": {"vite": "8"}}"#;
    fs::write(home.join("package.json"), manifest).unwrap();
    check_error(home, &["init", "ai-sdk"], "needs a Next.js app");
    assert_eq!(fs::read_dir(home).unwrap().count(), 1);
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
    fs::write(
        home.join("package.json"),
        r#"{"devDependencies": {"vite": "*"}}"#,
    )
    .unwrap();
    fs::write(
        home.join("server.toml"),
        "mail.smtp_url = 'smtps://a:b@example.com'",
    )
    .unwrap();
    check_error(home, &["dev"], "set `KALAMDB_MAIL_SMTP_URL` instead");
    fs::write(home.join("vite.config.ts"), "deny: ['server.toml']").unwrap();
    check_error(home, &["dev"], "missing field `kalam`");
    assert!(!home.join(".kalam").exists());
}

#[test]
fn a_project_uses_only_its_own_server() {
    let server = Server::start_with_password("correct-horse");
    server.out(&["login", "--password", "correct-horse"]);
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    fs::write(root.join("package.json"), r#"{"kalam": {"types": {}}}"#).unwrap();
    fs::write(root.join("server.toml"), "").unwrap();
    fs::create_dir(root.join(".kalam")).unwrap();
    let run = |args: &[&str]| {
        let mut command = server.kalam();
        command.current_dir(root.join(".kalam")).args(args);
        command.args(["-c", "SELECT 1"]).output().unwrap()
    };
    let errors = String::from_utf8(run(&[]).stderr).unwrap();
    assert!(errors.contains("start it with `kalam dev`"), "{errors}");
    assert!(run(&["--instance", "default"]).status.success());
    assert!(run(&["--url", &server.url]).status.success());
    let write = |file: &Path, path: &Path| fs::write(file, path.to_str().unwrap()).unwrap();
    write(&root.join(".kalam/data-dir"), &server.path("data"));
    let original = tempfile::tempdir().unwrap();
    write(&server.path("project"), original.path());
    assert!(
        run(&[]).status.success(),
        "a moved project keeps its server"
    );
    fs::create_dir(original.path().join(".kalam")).unwrap();
    write(
        &original.path().join(".kalam/data-dir"),
        &server.path("data"),
    );
    assert!(!run(&[]).status.success(), "a copy has no server");
}

const DEALS: &str = "CREATE TYPE stage AS ENUM ('open', 'won');
    CREATE SHARED TABLE deals (id INT PRIMARY KEY, title TEXT NOT NULL, stage stage, due TIMESTAMP);
    CREATE FUNCTION twice(n INT) RETURNS INT RETURN n * 2;";

#[test]
fn a_check_validates_each_statement_as_its_call_runs_it() {
    let source = r#"db.query("SELECT id FROM deals WHERE due < now()");
        db.live("SELECT id FROM deals WHERE due < now()");
        db.live("SELECT id FROM deals WHERE id = twice(1)");
        db.query("SELECT id FROM deals WHERE stage = 'wonn'");
        db.query("INSERT INTO deals (id) VALUES ($1)");
        db.live("SELECT id FROM deals WHERE stage = $1 AND due < $2");
        db.query("UPDATE deals SET title = NULL WHERE id = $1");"#;
    let (succeeds, output) = dev_check(DEALS, ("app.ts", source));
    let failed = Vec::from_iter((1..=7).filter(|line| output.contains(&format!("app.ts:{line}:"))));
    assert!(!succeeds && failed == [2, 3, 4, 5, 7], "{output}");
}

#[test]
fn a_check_validates_routines_and_triggers() {
    let definitions = "CREATE PROCEDURE misspelt() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM deals WHERE titel = ''; END $$;
        CREATE PROCEDURE win() LANGUAGE plpgsql AS $$ BEGIN UPDATE deals SET stage = 'wonn'; END $$;
        CREATE PROCEDURE untitled() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO deals (id) VALUES (1); END $$;
        CREATE PROCEDURE blank() LANGUAGE plpgsql AS $$ BEGIN INSERT INTO deals (id, title) VALUES (1, NULL); END $$;
        CREATE PROCEDURE guarded_insert(t TEXT) LANGUAGE plpgsql AS $$ BEGIN INSERT INTO deals (id, title) VALUES (twice(1), t); END $$;
        CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed := now(); RETURN NEW; END $$;
        CREATE TRIGGER touch BEFORE UPDATE ON deals FOR EACH ROW EXECUTE FUNCTION touch();
        CREATE SHARED TABLE tags (id INT PRIMARY KEY);
        CREATE FUNCTION guarded() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN IF TG_TABLE_NAME = 'deals' THEN NEW.title := lower(NEW.title); END IF; RETURN NEW; END $$;
        CREATE FUNCTION guarded_alone() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN IF TG_TABLE_NAME = 'deals' THEN NEW.title := lower(NEW.title); END IF; RETURN NEW; END $$;
        CREATE TRIGGER guarded_alone BEFORE UPDATE ON tags FOR EACH ROW EXECUTE FUNCTION guarded_alone();
        CREATE TRIGGER guarded BEFORE UPDATE ON deals FOR EACH ROW EXECUTE FUNCTION guarded();
        CREATE TRIGGER guarded BEFORE UPDATE ON tags FOR EACH ROW EXECUTE FUNCTION guarded();";
    let (succeeds, output) = dev_check(DEALS, ("migrations/2.sql", definitions));
    assert!(!succeeds, "{output}");
    for part in [
        "titel",
        "wonn",
        "untitled",
        "blank",
        "has no field `changed`",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
    assert!(
        !output.contains("guarded") && !output.contains("twice"),
        "{output}"
    );
}

#[test]
#[ignore = "slow"]
fn every_template_passes_the_check() {
    for template in ["chat", "notes", "editor", "sensors", "assistant"] {
        let (home, project) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let source = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("templates")
            .join(template);
        // The check writes the generated types, so it runs in a copy.
        let copy = "tar -chf - --exclude node_modules -C \"$0\" . | tar -xf - -C \"$1\"";
        let copied = Command::new("sh")
            .args(["-c", copy])
            .arg(source)
            .arg(project.path())
            .status();
        assert!(copied.unwrap().success());
        let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
        isolate(&mut command, home.path());
        let output = command
            .current_dir(project.path())
            .args(["dev", "--check"])
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{template}: {errors}");
    }
}
