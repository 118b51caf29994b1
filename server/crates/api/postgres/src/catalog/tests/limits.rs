//! Tests of the limits on size, depth, memory and time.

use super::fixture::{TestSession, check, run, schema};

#[test]
fn deep_queries_fit_a_small_stack_or_are_rejected() {
    // The second and the fourth part are repeated.
    let shapes = [
        ["SELECT ", "(", "1", ")"],
        ["SELECT ", "", "1", " + 1"],
        ["SELECT ", "", "1", "::int"],
        ["SELECT ", "", "1", " IS NULL"],
        ["SELECT ", "", "true", " IN (true)"],
        ["SELECT ", "", "true", " OR false"],
        [
            "SELECT ",
            "",
            "(SELECT min(table_name) FROM information_schema.views)",
            " || 'a'",
        ],
        ["SELECT ", "NOT ", "true", ""],
        ["SELECT ", "lower(", "'a'", ")"],
        ["SELECT ", "CAST(", "1 +", ")"],
        ["SELECT ", "CASE WHEN ", "true", " THEN true END"],
        ["SELECT ", "INTERVAL ", "'1'", ""],
        ["SELECT ", "ARRAY[", "1", "]"],
        ["SELECT ", "", "NULL::int", "[]"],
        ["SELECT ", "", "a", ".a"],
        ["SELECT ", "(SELECT ", "1", ")"],
        ["SELECT (1", "", "", " + 1"],
        ["SELECT 1", "", "", " UNION SELECT 1"],
        ["SELECT 1", "", "", " UNION SELECT 1 INTERSECT SELECT 1"],
        [
            "SELECT * FROM ",
            "(SELECT * FROM ",
            "information_schema.views",
            ") t",
        ],
        ["SELECT * FROM ", "((SELECT * FROM ", "+", "))"],
        ["SELECT 1 FROM pg_enum", " JOIN pg_enum", "", " ON true"],
        [
            "WITH a AS (SELECT 1)",
            ", a AS (SELECT * FROM a)",
            " SELECT * FROM a",
            "",
        ],
    ];
    let test = move || {
        for [start, before, middle, after] in shapes {
            for count in [1, 6, 14, 20, 22, 28, 42, 105, 118, 250, 1_990, 15_000] {
                let (before, after) = (before.repeat(count), after.repeat(count));
                let sql = format!("SELECT 1 FROM pg_database, ({start}{before}{middle}{after}) q");
                let result = run(&schema(0), &mut TestSession::default(), &sql);
                assert!(count < 15_000 || result.is_err(), "{sql:.100}");
            }
        }
    };
    // Half of a thread's stack, which leaves a margin for the caller and for other compilers.
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(test);
    thread.unwrap().join().unwrap();
}

#[test]
fn long_flat_queries_are_accepted() {
    for (start, repeated, count, end) in [
        ("WHERE datname IN (", "'a'::VARCHAR, ", 10_000, "'kalamdb')"),
        ("WHERE ", "oid = 0 OR ", 900, "true"),
        ("", "UNION SELECT 1 ", 250, ""),
    ] {
        check(
            &format!(
                "SELECT 1 FROM pg_database {start}{}{end}",
                repeated.repeat(count)
            ),
            "1",
        );
    }
}

#[test]
fn memory_is_bounded() {
    let long = "a".repeat(50_000);
    for sql in [
        "SELECT 1 FROM pg_type a, pg_type b, pg_type c, pg_type d",
        "SELECT generate_series(1, 2000000000) FROM pg_am",
        "WITH RECURSIVE r (s) AS (SELECT version() UNION ALL SELECT s FROM r) SELECT 1 FROM r",
        "WITH RECURSIVE r (s) AS (SELECT version() UNION SELECT s || s FROM r) SELECT 1 FROM r",
        &format!("SELECT replace('{long}', 'a', '{long}') FROM pg_am"),
        &format!("SELECT '{long}' FROM pg_type a, pg_type b"),
        &format!("SELECT {}* FROM pg_class", "*, ".repeat(1_000)),
    ] {
        check(sql, "54000");
    }
}

#[test]
fn a_query_that_finds_no_rows_can_be_cancelled() {
    let mut session = TestSession {
        cancel_at_check: Some(100),
        ..TestSession::default()
    };
    let sql =
        "SELECT 1 FROM pg_attribute a, pg_attribute b, pg_attribute c, pg_attribute d, pg_enum";
    assert_eq!(
        run(&schema(0), &mut session, sql).unwrap_err().code,
        "57014"
    );
}

#[test]
fn the_work_of_reflection_is_linear_in_the_number_of_tables() {
    for sql in [
        "SELECT * FROM information_schema.columns
         LEFT JOIN information_schema.key_column_usage USING (table_name, column_name)",
        "SELECT (SELECT adbin FROM pg_attrdef WHERE adrelid = attrelid AND adnum = attnum) FROM pg_attribute",
        "SELECT 1 FROM pg_attribute WHERE attrelid IN (SELECT oid FROM pg_class)",
        "SELECT 1 FROM pg_attribute p, pg_attribute c, pg_constraint, generate_series(1, 32) n
         WHERE p.attrelid = confrelid AND p.attnum = confkey[n] AND c.attrelid = conrelid AND c.attnum = conkey[n]",
    ] {
        let [small, large] = [250, 1_000].map(|tables| {
            let mut session = TestSession::default();
            run(&schema(tables), &mut session, sql).unwrap();
            session.checks.get()
        });
        assert!(large < 5 * small, "{sql}: {small}, {large}");
    }
}
