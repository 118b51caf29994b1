//! `kalam migrate` with one runner: numbering, failures, checksums and file encodings.

mod down_sections;
mod routines;
mod runners;
mod team;
mod transactions;

use std::process::Command;

use crate::test_server::Server;

/// A migration directory, and the server to which it is applied.
struct Project {
    server: Server,
}

impl Project {
    fn start() -> Self {
        Self::on(Server::start())
    }

    fn on(server: Server) -> Self {
        std::fs::create_dir(server.path("migrations")).unwrap();
        Self { server }
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        std::fs::write(self.server.path("migrations").join(name), contents).unwrap();
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.server.path("migrations").join(name)).unwrap();
    }

    fn command(&self, args: &str) -> Command {
        let mut command = self.server.kalam();
        command.arg("migrate").args(args.split(' '));
        command.current_dir(self.server.path(""));
        command
    }

    /// Runs `kalam migrate`, and checks its exit code and a part of its output.
    #[track_caller]
    fn check(&self, args: &str, code: i32, part: &str) {
        let output = self.command(args).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(part), "expected `{part}` in:\n{text}");
    }

    /// Runs `kalam migrate new`, and returns the name of the file.
    fn create(&self, title: &str) -> String {
        let output = self.command(&format!("new {title}")).output().unwrap();
        let path = String::from_utf8(output.stdout).unwrap();
        path.trim_end()
            .strip_prefix("migrations/")
            .unwrap()
            .to_owned()
    }

    fn sql(&self, sql: &str) -> String {
        self.server.out(&["-Atc", sql]).trim_end().to_owned()
    }
}

#[test]
#[ignore = "slow"]
fn a_failed_file_is_rolled_back_and_can_be_corrected() {
    let project = Project::start();
    let created = project.create("Add the-counter");
    assert!(created.ends_with("_add_the_counter.sql"), "{created}");
    project.check("up", 1, "has no statements");
    project.remove(&created);
    let write = |last: &str| {
        let first = "CREATE NAMESPACE app;\nUSE app;\nCREATE SHARED TABLE counter (id INT PRIMARY KEY, n INT);\n\
            INSERT INTO counter VALUES (1, 0);\nUPDATE counter SET n = n + 1; -- once\n";
        project.write("0001_add_the_counter.sql", format!("{first}{last}"));
    };
    write("ALTER TABLE counter\n  ADD COLUMN a INT oops");
    project.write("0002_it's_later.sql", "UPDATE app.counter SET n = n + 10");
    project.check(
        "status -F csv",
        0,
        "1,0001_add_the_counter.sql,pending,6,0,\n",
    );
    project.check("up", 1, "0001_add_the_counter.sql:7: error: expected");
    project.check("up", 1, "2 │   ADD COLUMN a INT oops\n");
    write("ALTER TABLE counter ADD COLUMN n INT");
    project.check("up", 1, "0001_add_the_counter.sql:6: error");
    project.check("up", 1, "0001_add_the_counter.sql was rolled back.");
    write("BEGIN;\nUPDATE counter SET n = n + 100;\nINSERT INTO counter VALUES (1, 0);\nCOMMIT;");
    project.check("up", 1, "[CONSTRAINT_VIOLATION]");
    write("COMMIT; SELECT oops");
    project.check("up", 1, "counter.sql:6: this statement ends a transaction");
    project.check("status -F csv", 0, "counter.sql,pending,7,0,\n");
    let app = "SELECT count(*) FROM system.namespaces WHERE namespace_id = 'app'";
    assert_eq!(project.sql(app), "0");
    write(
        "BEGIN; UPDATE counter SET n = n + 100; SAVEPOINT a; DELETE FROM counter; ROLLBACK TO a; COMMIT;
         BEGIN; DELETE FROM counter; ROLLBACK;",
    );
    project.check("up", 0, "Applied 2 migrations.");
    project.check("up", 0, "No migrations to apply.");
    project.check("status -F csv", 0, "2,0002_it's_later.sql,applied,1,1,20");
    assert_eq!(project.sql("SELECT n FROM app.counter"), "111");
    project.check("new next", 0, "_next.sql");
    project.check("status --project other -F csv", 0, "later.sql,pending");
}

#[test]
fn files_that_contradict_the_history_are_rejected() {
    let project = Project::start();
    let applied = "CREATE NAMESPACE a;\nCREATE NAMESPACE b;\n";
    project.write("0001_first.sql", applied);
    project.write("README.md", "not a migration");
    project.write("0001_first.sql~", "an editor's backup");
    project.check("up", 0, "Applied 1 migration.");
    project.write("0002_second.sql", "CREATE NAMESPACE second");
    for (text, message) in [
        (
            "CREATE NAMESPACE a;\nCREATE NAMESPACE c;",
            "first.sql:2: statement 2 differs",
        ),
        ("CREATE NAMESPACE a;", "fewer statements than the 2"),
        (
            "CREATE NAMESPACE a; CREATE NAMESPACE b;\nSELECT 1",
            "first.sql:2: this statement was added",
        ),
    ] {
        project.write("0001_first.sql", text);
        project.check("up", 1, message);
    }
    project.check("status -F csv", 1, "first.sql,changed");
    project.write(
        "0001_first.sql",
        "-- Reformatted.\nCREATE  NAMESPACE /* ; */ a;; CREATE NAMESPACE\n\tb",
    );
    for (name, text, message) in [
        (
            "2_again.sql",
            "SELECT 1",
            "`0002_second.sql` and `2_again.sql` have the same number",
        ),
        ("0004_far.sql", "SELECT 1", "migration 3 is missing"),
        ("third.sql", "SELECT 1", "`third.sql` is not a valid name"),
        ("0003_third.sql.txt", "SELECT 1", "is not a valid name"),
        (
            "0003_third.sql",
            "SELECT 1;\nBEGIN; SELECT 2;",
            "third.sql:2: the transaction is not closed",
        ),
        (
            "0003_third.sql",
            "SELECT 'a;",
            "third.sql:1: a string is not closed",
        ),
    ] {
        project.write(name, text);
        project.check("up", 1, message);
        project.remove(name);
    }
    assert!(!project.sql("SHOW NAMESPACES").contains("second"));
    project.check("up", 0, "Applied 1 migration.");
    project.remove("0002_second.sql");
    project.check("up", 1, "migration 2 was applied to this server");
    project.check("up --dir nowhere", 1, "`nowhere` does not exist");
    project.sql("CREATE USER 'ann' WITH PASSWORD 'correct-horse' ROLE user");
    project.check(
        "status -u ann --password correct-horse",
        1,
        "require the role",
    );
}

#[test]
fn encodings_and_line_endings_change_neither_checksums_nor_strings() {
    let project = Project::start();
    let text =
        "-- Grüße\nCREATE SHARED TABLE t (s TEXT PRIMARY KEY);\nINSERT INTO t VALUES ('é\n😀');\n";
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    };
    project.write("1.SQL", utf16(&marked, u16::to_le_bytes));
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(project.sql("SELECT s FROM t"), "é\n😀");
    for bytes in [
        utf16(&marked, u16::to_be_bytes),
        utf16(&windows, u16::to_le_bytes),
        marked.into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        text.as_bytes().to_vec(),
    ] {
        project.write("1.SQL", bytes);
        project.check("status -F csv", 0, "1,1.SQL,applied,2,2,");
    }
    project.write("2.sql", b"-- Windows-1252\nINSERT INTO t VALUES ('\xe9');");
    project.check("up", 1, "2.sql is not valid UTF-8 in line 2");
    project.write("2.sql", b"\xff\xfe\0\0;\0\0\0");
    project.check("up", 1, "UTF-32 is not supported");
}

#[test]
fn a_removed_name_is_reported_before_and_after_it_is_applied() {
    let project = Project::start();
    project.write(
        "1.sql",
        "CREATE TABLE t (id INT PRIMARY KEY, a INT DEFAULT 1);\nALTER TABLE t ALTER a DROP DEFAULT;
        ALTER TABLE t RENAME a TO b;\nALTER TABLE t DROP COLUMN b;\nALTER TABLE t RENAME TO u",
    );
    for (args, warnings) in [("status", 3), ("up", 3), ("status", 0)] {
        let output = project.command(args).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{text}");
        assert_eq!(text.matches("offline clients").count(), warnings, "{text}");
        assert_eq!(text.contains("1.sql:3 removes"), warnings > 0, "{text}");
    }
}
