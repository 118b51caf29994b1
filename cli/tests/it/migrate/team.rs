//! The history in a team: files from several branches, and servers whose schema came from elsewhere.

use super::Project;

#[test]
fn new_files_are_named_by_time_and_come_last() {
    let project = Project::start();
    project.write("0001_first.sql", "SELECT 1");
    let now = || chrono::Utc::now().format("%Y%m%d%H%M%S").to_string();
    let (before, name, after) = (now(), project.create("second"), now());
    let time = name.strip_suffix("_second.sql").unwrap().to_owned();
    assert!((before..=after).contains(&time), "{name}");
    project.write("29990101000000_fast_clock.sql", "SELECT 1");
    assert_eq!(project.create("third"), "29990101000001_third.sql");
}

#[test]
fn two_branches_merge_on_the_history_of_an_earlier_release() {
    let project = Project::start();
    project.sql(
        "CREATE NAMESPACE kalam_migrations;
        CREATE SHARED TABLE kalam_migrations.lock (id INT PRIMARY KEY, runner TEXT NOT NULL, expires_at TIMESTAMP NOT NULL);
        CREATE SHARED TABLE kalam_migrations.statements (version INT, number INT, checksum TEXT NOT NULL, runner TEXT NOT NULL,
          started_at TIMESTAMP NOT NULL DEFAULT NOW(), applied_at TIMESTAMP, PRIMARY KEY (version, number));
        CREATE SHARED TABLE kalam_migrations.files (version INT PRIMARY KEY, name TEXT NOT NULL,
          applied_by TEXT NOT NULL DEFAULT CURRENT_USER(), applied_at TIMESTAMP NOT NULL DEFAULT NOW())",
    );
    project.write("0001_t.sql", "CREATE SHARED TABLE t (s TEXT PRIMARY KEY)");
    project.check("up", 0, "Applied 1 migration.");
    project.write("20270109120000_mine.sql", "INSERT INTO t VALUES ('mine')");
    project.check("up", 0, "Applied 1 migration.");
    project.write(
        "20270108120000_theirs.sql",
        "INSERT INTO t VALUES ('theirs')",
    );
    project.check(
        "status -F csv",
        0,
        "20270108120000,20270108120000_theirs.sql,pending",
    );
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(project.sql("SELECT s FROM t ORDER BY s"), "mine\ntheirs");
    project.remove("20270108120000_theirs.sql");
    project.check(
        "up",
        1,
        "migration 20270108120000 was applied to this server",
    );
}

#[test]
fn a_baseline_adopts_an_existing_schema() {
    let project = Project::start();
    let schema = "CREATE SHARED TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)";
    project.sql(schema);
    project.write("0001_t.sql", schema);
    project.write("20270108120000_old.sql", "INSERT INTO t VALUES (2)");
    project.write("20270109120000_new.sql", "INSERT INTO t VALUES (3)");
    project.check("up", 1, "kalam migrate baseline");
    project.check("baseline 2", 1, "has no file `2`");
    project.check("baseline 20270108120000", 0, "Recorded 2 migrations");
    project.check(
        "baseline 20270109120000_new.sql",
        1,
        "already has a migration history",
    );
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(project.sql("SELECT id FROM t ORDER BY id"), "1\n3");
    project.write("0001_t.sql", "SELECT 1");
    project.check("up", 1, "statement 1 differs");
    project.sql("UPDATE kalam_migrations.files SET name = '0001_tags.sql' WHERE version = 1");
    project.check("up", 1, "this server has applied `0001_tags.sql`");
}

#[test]
fn a_repair_accepts_a_corrected_file_without_running_it() {
    let project = Project::start();
    let table = "CREATE SHARED TABLE t (id INT PRIMARY KEY);";
    project.write("1.sql", table);
    project.check("repair 1.sql", 1, "has not been completely applied");
    project.check("up", 0, "Applied 1 migration.");
    project.write("1.sql", format!("{table}\nINSERT INTO t VALUES (1);"));
    project.write("2.sql", "INSERT INTO t VALUES (2); SELECT oops");
    project.check("up", 1, "kalam migrate repair");
    project.check(
        "repair migrations/1.sql",
        0,
        "1.sql:2: this statement has not run",
    );
    project.check("up", 1, "2.sql was rolled back");
    project.check("repair 2", 1, "has not been completely applied");
    project.write("2.sql", "INSERT INTO t VALUES (2)");
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(project.sql("SELECT id FROM t"), "2");
}
