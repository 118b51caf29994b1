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
