//! Each file is one transaction: backfills, dry runs, long files, and the statements that run outside a transaction.

use super::Project;

const NOTES: &str =
    "CREATE USER TABLE notes (id INT PRIMARY KEY, rating TEXT); CREATE USER 'ann' WITH INTERNAL;
    INSERT INTO notes VALUES (1, '1'); EXECUTE AS USER 'ann' (INSERT INTO notes VALUES (1, '2'))";
const BACKFILL: &str = "ALTER TABLE notes ADD COLUMN stars INT;
    UPDATE notes SET stars = rating::INT;
    ALTER TABLE notes DROP COLUMN rating;";

fn with_notes() -> Project {
    let project = Project::start();
    project.sql(NOTES);
    project
}

#[test]
fn a_backfill_reaches_all_users_or_none() {
    let project = with_notes();
    project.sql("ALTER USER root SET kalam.user_rows = 'own'");
    let before = project.server.out(&["dump", "--schema"]);
    project.write("1.sql", format!("{BACKFILL}\nSELECT rating FROM notes"));
    project.check("up", 1, "1.sql:4: error");
    assert_eq!(project.server.out(&["dump", "--schema"]), before);
    project.write("1.sql", BACKFILL);
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(
        project.sql("SELECT _user, stars FROM all_users('notes') ORDER BY stars"),
        "root|1\nann|2"
    );
}

#[test]
fn a_copy_between_user_tables_causes_no_warning() {
    let project = with_notes();
    project.write(
        "1.sql",
        "CREATE TABLE moved (LIKE notes); INSERT INTO moved SELECT * FROM notes; DROP TABLE notes",
    );
    let output = project.command("up").output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{text}");
    assert!(!text.contains("Warning"), "{text}");
    assert_eq!(project.sql("SELECT count(*) FROM all_users('moved')"), "2");
}

#[test]
fn a_dry_run_reports_each_statement_and_changes_nothing() {
    let project = with_notes();
    let state = || {
        let namespaces = project.sql("SHOW NAMESPACES");
        let rows = project.sql("SELECT _user, rating FROM all_users('notes') ORDER BY _user");
        (project.server.out(&["dump", "--schema"]), namespaces, rows)
    };
    let before = state();
    project.write("1.sql", format!("{BACKFILL} CREATE NAMESPACE a; USE a"));
    project.write(
        "2.sql",
        "DELETE FROM notes WHERE stars = 2;\n-- kalam:no-transaction\nCREATE USER 'bob' WITH INTERNAL",
    );
    for part in [
        "Trying 1.sql",
        "migrations/1.sql:2: Updated 2 row(s)",
        "migrations/2.sql:1: Deleted 1 row(s)",
        "Skipping migrations/2.sql:3",
        "Ran 2 migrations, and rolled back.",
    ] {
        project.check("up --dry-run", 0, part);
    }
    project.write("3.sql", "SELECT 1;\nUPDATE notes SET rating = ''");
    project.check("up --dry-run", 1, "3.sql:2: error");
    assert_eq!(state(), before);
    project.remove("3.sql");
    project.check("up", 0, "Applied 2 migrations.");
    project.check("up --dry-run", 0, "No migrations to apply.");
}

#[test]
fn a_dry_run_builds_concurrent_indexes_and_checks_deferred_keys() {
    let project = Project::start();
    project.write(
        "1.sql",
        "CREATE SHARED TABLE t (id INT PRIMARY KEY, parent INT REFERENCES t DEFERRABLE INITIALLY DEFERRED, n INT);
        -- kalam:no-transaction
        CREATE UNIQUE INDEX CONCURRENTLY i ON t (n);
        ALTER TABLE t ADD CONSTRAINT k UNIQUE USING INDEX i",
    );
    project.check("up --dry-run", 0, "Ran 1 migration");
    project.write("2.sql", "INSERT INTO t VALUES (1, 2, 0)");
    project.write("3.sql", "INSERT INTO t VALUES (2, 1, 1)");
    project.check("up --dry-run", 1, "[CONSTRAINT_VIOLATION]");
}

#[test]
#[ignore = "slow"]
fn a_file_that_exceeds_one_request_is_one_transaction() {
    let project = Project::start();
    let inserts =
        String::from_iter((1..=1_100).map(|id| format!("INSERT INTO t VALUES ({id});\n")));
    let file = format!(
        "CREATE NAMESPACE a; USE a; CREATE SHARED TABLE t (id INT PRIMARY KEY);\n{inserts}"
    );
    project.write("1.sql", format!("{file}SELECT oops"));
    project.check("up", 1, "1.sql:1102: error");
    project.write("1.sql", file);
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(project.sql("SELECT count(*) FROM a.t"), "1100");
}

#[test]
fn a_marked_statement_runs_between_two_transactions() {
    let project = Project::start();
    let write = |marker: &str, last: &str| {
        let file = format!(
            "CREATE NAMESPACE a; USE a; CREATE SHARED TABLE t (id INT PRIMARY KEY, n INT);
            {marker}
            CREATE INDEX CONCURRENTLY ON t (n);
            INSERT INTO t VALUES (1, 1); {last}"
        );
        project.write("1.sql", file);
    };
    write("", "");
    project.check("up", 1, "put the line `-- kalam:no-transaction` before it");
    project.check("status -F csv", 0, "1.sql,pending,5,0,");
    write("-- kalam:no-transaction", "SELECT oops");
    project.check("up", 1, "rolled back to the state after statement 4");
    project.check("status -F csv", 0, "1.sql,partial,6,4,");
    project.write("1.sql", "CREATE NAMESPACE b");
    project.check("up", 1, "the file is partly applied");
    write("-- kalam:no-transaction", "");
    project.check("up", 0, "Resuming 1.sql after statement 4");
    assert_eq!(project.sql("SELECT n FROM a.t"), "1");
}

#[test]
fn a_statement_that_an_earlier_release_left_unfinished_needs_a_decision() {
    let project = Project::start();
    project.write("1.sql", "SELECT 1");
    project.check("up", 0, "Applied 1 migration.");
    project.sql("INSERT INTO kalam_migrations.statements VALUES (2, 1, '', 'killed', NOW(), NULL)");
    project.write("2.sql", "CREATE NAMESPACE a");
    project.check("status -F csv", 0, "2.sql,started,1,0");
    project.check("up", 1, "started statement 1 of `migrations/2.sql`");
    project.sql("DELETE FROM kalam_migrations.statements WHERE applied_at IS NULL");
    project.check("up", 0, "Applied 1 migration.");
}
