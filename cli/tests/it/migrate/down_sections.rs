//! `kalam migrate` applies only the up half of the migrations of other tools.

use super::Project;

#[test]
fn down_sections_and_down_files_are_skipped() {
    let project = Project::start();
    project.sql("CREATE SHARED TABLE t (id SERIAL PRIMARY KEY, s TEXT)");
    let write = |name: &str, text: &str| {
        project.write(
            name,
            text.replace("ADD", "INSERT INTO t (s) VALUES ('\n-- migrate:down\n')")
                .replace("REMOVE", "DROP TABLE t"),
        )
    };
    for (name, text) in [
        (
            "1.sql",
            "-- migrate:up\nADD\n-- migrate:down transaction:false\nREMOVE",
        ),
        (
            "2.sql",
            "\u{feff}-- +goose Up\r\n-- +goose StatementBegin\r\nADD;\r\n-- +goose StatementEnd\r\n --\u{a0}+goose DOWN \r\nREMOVE;",
        ),
        ("3.sql", "-- +migrate Down\rREMOVE;\r-- +migrate Up\rADD;"),
        ("4.sql", "ADD;\n-- Down Migration\nREMOVE;"),
        (
            "5.sql",
            "ADD;\n---- create above / drop below ----\nREMOVE;",
        ),
        ("6.sql", "ADD;\n--//@UNDO\nREMOVE;"),
        ("7.sql", "-- !Ups\nADD;\n-- !Downs\nREMOVE;"),
        ("8.sql", "-- === UP ===\nADD;\n/* Rollback */\nREMOVE;"),
        ("9_a.up.sql", "ADD"),
        ("9_a.down.sql", "REMOVE"),
        ("10_b_up.sql", "ADD"),
        ("10_b_down.sql", "REMOVE"),
        (
            "11_scale_down.sql",
            "-- Down migration: none\n-- Rollback\nSELECT 1,\n-- down\n2; -- down\n-- migrate down later\nADD",
        ),
    ] {
        write(name, text);
    }
    project.check("up", 0, "Applied 11 migrations.");
    assert_eq!(
        project.sql("SELECT count(*) FROM t WHERE s LIKE '%down_'"),
        "11"
    );
    write("12.down.sql", "REMOVE");
    project.check("up", 1, "has no statements to apply");
    write(
        "12.sql",
        "-- migrate:down\nREMOVE;\n-- migrate:up\nSELECT oops",
    );
    project.check("up", 1, "12.sql:4: error");
}

#[test]
fn a_history_that_includes_a_down_section_stays_valid() {
    let project = Project::start();
    // Comments are not part of a checksum, so this is the history of a release that ignored the marker.
    project.write("1.sql", "CREATE NAMESPACE a; DROP NAMESPACE a;");
    project.check("up", 0, "Applied 1 migration.");
    project.write(
        "1.sql",
        "CREATE NAMESPACE a;\n-- migrate:down\nDROP NAMESPACE a;",
    );
    project.write("2.sql", "CREATE NAMESPACE b");
    project.check("up", 0, "also applied the down migration in 1.sql");
    project.check("status -F csv", 0, "2.sql,applied");
    project.write(
        "1.sql",
        "CREATE NAMESPACE c;\n-- migrate:down\nDROP NAMESPACE a;",
    );
    project.check("up", 1, "statement 1 differs");
}
