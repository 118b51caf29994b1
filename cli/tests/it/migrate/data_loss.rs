//! `kalam migrate` stops before it drops data that was copied for only one user.

use super::Project;

const STOPPED: &str = "would delete other users' data";
const TABLES: &str = "CREATE USER TABLE u (id INT PRIMARY KEY, a TEXT, n INT, unused INT); CREATE USER TABLE v (LIKE u);
    INSERT INTO u (id, a) VALUES (1, '1'); EXECUTE AS USER 'ann' (INSERT INTO u (id, a) VALUES (1, '2'))";

fn start() -> Project {
    let project = Project::start();
    project.sql(&format!("CREATE USER 'ann' WITH INTERNAL; {TABLES}"));
    project.sql("ALTER USER root SET kalam.user_rows = 'own'");
    project
}

#[test]
fn by_default_the_copy_itself_fails() {
    let project = start();
    project.sql("ALTER USER root RESET kalam.user_rows");
    project.write(
        "1.sql",
        "UPDATE u SET n = a::int; ALTER TABLE u DROP COLUMN a",
    );
    project.check("up", 1, "EXECUTE FOR ALL USERS");
    assert_eq!(
        project.sql("SELECT a FROM all_users('u') ORDER BY a"),
        "1\n2"
    );
}

#[test]
fn a_later_run_stops_until_the_copy_is_repeated_for_all_users() {
    let project = start();
    project.write("1.sql", "UPDATE u SET n = a::int");
    project.check("up", 0, "Applied 1 migration.");
    project.sql("STORAGE FLUSH TABLE u");
    project.write("2.sql", "ALTER TABLE public.u DROP COLUMN a");
    project.check("up", 1, STOPPED);
    project.check("up", 1, "migrations/1.sql:1 has not copied");
    project.write(
        "2.sql",
        "EXECUTE FOR ALL USERS (UPDATE u SET n = a::int); ALTER TABLE u DROP COLUMN a",
    );
    project.check("up", 0, "Applied 1 migration.");
    assert_eq!(
        project.sql("SELECT _user, n FROM all_users('u') ORDER BY n"),
        "root|1\nann|2"
    );
}

#[test]
#[ignore = "slow"]
fn only_a_drop_of_partly_copied_data_needs_the_flag() {
    let project = start();
    let cases = [
        (
            true,
            "INSERT INTO v SELECT * FROM u; DROP TABLE IF EXISTS other, u",
        ),
        (
            true,
            "CREATE TABLE w AS SELECT * FROM u; ALTER TABLE u DROP a",
        ),
        (
            true,
            "CREATE TABLE w AS SELECT * FROM u; ALTER TABLE u DROP a CASCADE",
        ),
        (
            true,
            "CREATE TABLE w AS SELECT * FROM u; ALTER TABLE ONLY u ADD z DECIMAL(4, 2), DROP COLUMN a",
        ),
        (
            true,
            "CREATE TABLE default.moved AS SELECT * FROM u; DROP NAMESPACE HERE CASCADE",
        ),
        (
            true,
            "BEGIN; update U set (n, unused) = (\"a\"::int, 0); COMMIT; ALTER TABLE u RENAME a TO b; ALTER TABLE HERE.u DROP b",
        ),
        (
            true,
            "WITH x AS (SELECT * FROM u) INSERT INTO v SELECT * FROM x; ALTER TABLE u RENAME TO old; DROP USER TABLE old",
        ),
        (
            true,
            "CREATE VIEW w AS SELECT * FROM u; INSERT INTO v SELECT * FROM w; DROP TABLE u CASCADE",
        ),
        (
            true,
            "INSERT INTO v SELECT * FROM u; EXECUTE FOR ALL USERS (DELETE FROM u)",
        ),
        (
            true,
            "UPDATE u SET n = a::int; EXECUTE FOR ALL USERS (UPDATE u SET unused = length(a)); ALTER TABLE u DROP a",
        ),
        (
            false,
            "INSERT INTO u (id, a) VALUES (2, ''); UPDATE u SET a = trim(a); ALTER TABLE u DROP a; DROP TABLE u",
        ),
        (false, "UPDATE u SET n = unused; ALTER TABLE u DROP unused"),
        (
            false,
            "CREATE TABLE w AS SELECT * FROM u WITH NO DATA; DROP TABLE u",
        ),
        (
            false,
            "CREATE SHARED TABLE s (LIKE u); INSERT INTO v SELECT * FROM s; DROP TABLE s",
        ),
        (
            false,
            "INSERT INTO v SELECT * FROM u; EXECUTE FOR ALL USERS (INSERT INTO v SELECT * FROM u ON CONFLICT DO NOTHING); DROP TABLE u",
        ),
    ];
    check_cases(&project, &cases);
}

/// Applies each case as a file with its own namespace `HERE`, and checks whether the runner stops.
fn check_cases(project: &Project, cases: &[(bool, impl std::fmt::Display)]) {
    for (number, (stops, sql)) in (1..).zip(cases) {
        let file = format!("CREATE NAMESPACE HERE; USE HERE; {TABLES}; {sql}");
        project.write(
            &format!("{number}.sql"),
            file.replace("HERE", &format!("case{number}")),
        );
        if *stops {
            project.check("up", 1, STOPPED);
            project.check("up --allow-data-loss", 0, "Applied 1 migration.");
        } else {
            project.check("up", 0, "Applied 1 migration.");
        }
    }
}

#[test]
#[ignore = "slow"]
fn copies_are_followed_into_routines() {
    const COPY: &str = "PROCEDURE fill() LANGUAGE sql AS 'UPDATE u SET n = a::int'";
    let project = start();
    project.sql(&format!("CREATE {COPY}"));
    let cases = [
        (true, "USE default; CALL fill(); ALTER TABLE u DROP a"),
        (true, "CREATE COPY; CALL HERE.fill(); ALTER TABLE u DROP a"),
        (
            true,
            "CREATE COPY; CREATE FUNCTION deep(k INT) RETURNS void LANGUAGE plpgsql AS $$
            BEGIN IF k > 0 THEN PERFORM deep(k - 1); ELSE CALL fill(); END IF; END $$;
            USE default; SELECT HERE.deep(1); ALTER TABLE HERE.u DROP a",
        ),
        (
            true,
            "DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM u LOOP INSERT INTO v (id) VALUES (r.id); END LOOP; END $$;
            DROP TABLE u",
        ),
        (
            true,
            "CREATE FUNCTION ids() RETURNS TABLE (k INT) LANGUAGE sql AS 'SELECT id FROM u';
            DO $$ BEGIN INSERT INTO v (id) SELECT * FROM ids(); END $$; DROP TABLE u",
        ),
        (
            false,
            "CREATE COPY; GRANT EXECUTE ON PROCEDURE fill() TO user; ALTER TABLE u DROP a",
        ),
        (
            false,
            "CREATE COPY; CREATE OR REPLACE PROCEDURE fill() LANGUAGE sql AS 'UPDATE u SET n = 0'; CALL fill(); ALTER TABLE u DROP a",
        ),
        (
            false,
            "CREATE COPY; CALL fill(); EXECUTE FOR ALL USERS (UPDATE u SET n = a::int); ALTER TABLE u DROP a",
        ),
    ];
    check_cases(
        &project,
        &cases.map(|(stops, sql)| (stops, sql.replace("COPY", COPY))),
    );
}
