//! The session's time zone. The expected values of expressions and writes are those of PostgreSQL 15.

use crate::harness::TestNode;
use crate::postgres_comparison::connection::Connection;

const SETUP: [&str; 2] = [
    "CREATE SHARED TABLE t (id INT PRIMARY KEY, at TIMESTAMPTZ, ts TIMESTAMP, day DATE, body TEXT)",
    "INSERT INTO t (id, at, ts, day) VALUES (1, '2024-03-10 03:30:00+00', '2024-03-09 22:30', '2024-03-10')",
];
const NEW_YORK: &str = "SET TIME ZONE 'America/New_York'";
const UTC: &str = "SET TIME ZONE 'UTC'";

/// Each zone with expressions and their results.
const RESULTS: &[(&str, &[(&str, &str)])] = &[
    (
        "'America/New_York'",
        &[
            ("at", "2024-03-09 22:30:00-05"),
            ("at::text", "2024-03-09 22:30:00-05"),
            ("at::date", "2024-03-09"),
            ("at::time", "22:30:00"),
            ("at::timestamp", "2024-03-09 22:30:00"),
            ("ts::timestamptz", "2024-03-09 22:30:00-05"),
            ("day::timestamptz", "2024-03-10 00:00:00-05"),
            ("'x' || at", "x2024-03-09 22:30:00-05"),
            ("to_jsonb(at)", r#""2024-03-09T22:30:00-05:00""#),
            ("at = ts", "t"),
            ("at = '2024-03-09 22:30'", "t"),
            ("at < day", "t"),
            ("at IN ('2024-03-09 22:30', '2024-01-01')", "t"),
            ("coalesce(NULL, ts, at)", "2024-03-09 22:30:00-05"),
            ("TIMESTAMPTZ '2024-03-10 02:30'", "2024-03-10 03:30:00-04"),
            ("TIMESTAMPTZ '2024-11-03 01:30'", "2024-11-03 01:30:00-05"),
            (
                "TIMESTAMPTZ '1800-01-01 00:00:00+00'",
                "1799-12-31 19:03:58-04:56:02",
            ),
            ("at + INTERVAL '1 day'", "2024-03-10 22:30:00-04"),
            ("at + INTERVAL '24 hours'", "2024-03-10 23:30:00-04"),
            ("at - INTERVAL '8 months'", "2023-07-09 22:30:00-04"),
            ("at - ts", "PT0S"),
            ("age(at + INTERVAL '1 day', at)", "P1D"),
            ("extract(hour FROM at)", "22"),
            ("extract(epoch FROM at)::bigint", "1710041400"),
            ("date_trunc('day', at)", "2024-03-09 00:00:00-05"),
            ("date_trunc('month', day)", "2024-03-01 00:00:00-05"),
            (
                "date_bin('1 hour', at, '2024-01-01 00:10')",
                "2024-03-09 22:10:00-05",
            ),
            ("to_char(at, 'DD HH24 TZ OF')", "09 22 EST -05"),
            (
                "to_timestamp('2024-07-01 12', 'YYYY-MM-DD HH24')",
                "2024-07-01 12:00:00-04",
            ),
            ("to_timestamp(0)", "1969-12-31 19:00:00-05"),
            (
                "make_timestamptz(2024, 7, 1, 12, 0, 0)",
                "2024-07-01 12:00:00-04",
            ),
            ("at AT TIME ZONE 'Asia/Tokyo'", "2024-03-10 12:30:00"),
            (
                "generate_series(day, day + INTERVAL '1 hour', '1 day')",
                "2024-03-10 00:00:00",
            ),
            (
                "generate_series(day, '2024-03-10', '1 day')",
                "2024-03-10 00:00:00-05",
            ),
            (
                "ARRAY[ts, at]",
                r#"{"2024-03-09 22:30:00-05","2024-03-09 22:30:00-05"}"#,
            ),
            (
                "ARRAY[day, at]",
                r#"{"2024-03-10 00:00:00-05","2024-03-09 22:30:00-05"}"#,
            ),
            (
                "array_append(ARRAY[at], day)",
                r#"{"2024-03-09 22:30:00-05","2024-03-10 00:00:00-05"}"#,
            ),
            ("array_position(ARRAY[at], ts)", "1"),
            ("row_to_json(t) ->> 'at'", "2024-03-09T22:30:00-05:00"),
            ("quote_literal(at)", "'2024-03-09 22:30:00-05'"),
            ("quote_nullable(at)", "'2024-03-09 22:30:00-05'"),
            ("extract(timezone FROM at)", "-18000"),
            ("extract(timezone_hour FROM at)", "-5"),
            (
                "TIMESTAMPTZ '2024-07-01 12:00+00' AT TIME ZONE 'CET'",
                "2024-07-01 13:00:00",
            ),
            ("ARRAY[at]", r#"{"2024-03-09 22:30:00-05"}"#),
            (
                "now()::timestamp = now() AT TIME ZONE 'America/New_York'",
                "t",
            ),
            (
                "current_date = (now() AT TIME ZONE 'America/New_York')::date",
                "t",
            ),
            (
                "(SELECT max(d) FROM generate_series(DATE '2024-03-09', DATE '2024-03-11', INTERVAL '1 day') d)",
                "2024-03-11 00:00:00-04",
            ),
        ],
    ),
    (
        "'Australia/Lord_Howe'",
        &[
            ("at", "2024-03-10 14:30:00+11"),
            ("at + INTERVAL '1 month'", "2024-04-10 14:30:00+10:30"),
            ("TIMESTAMPTZ '2024-10-06 02:15'", "2024-10-06 02:45:00+11"),
            (
                "TIMESTAMPTZ '2024-04-07 01:45'",
                "2024-04-07 01:45:00+10:30",
            ),
            ("to_char(at + INTERVAL '1 month', 'TZH TZM')", "+10 30"),
        ],
    ),
    ("'UTC'", &[("to_timestamp(0)", "1970-01-01 00:00:00+00")]),
    (
        "'CET'",
        &[("at + INTERVAL '1 month'", "2024-04-10 04:30:00+02")],
    ),
    ("-7", &[("at", "2024-03-09 20:30:00-07")]),
    ("'GMT-05:30'", &[("at", "2024-03-10 09:00:00+05:30")]),
    ("'+02:00'", &[("at", "2024-03-10 01:30:00-02")]),
    (
        "INTERVAL '-05:30' HOUR TO MINUTE",
        &[("at", "2024-03-09 22:00:00-05:30")],
    ),
];

/// Runs statements, and returns the rows of the last one with `|` between their values.
async fn run(client: &mut Connection, statements: &[&str]) -> Vec<String> {
    let mut rows = Vec::new();
    for sql in statements {
        rows = client.query(sql).await.expect(sql).rows;
    }
    let line = |row: Vec<Option<String>>| Vec::from_iter(row.into_iter().flatten()).join("|");
    rows.into_iter().map(line).collect()
}

async fn start(direct_rows_max: &str) -> (TestNode, Connection) {
    let node = TestNode::start_with(&[("KALAMDB_LIMITS_DIRECT_ROWS_MAX", direct_rows_max)]).await;
    let mut client = Connection::to_kalamdb(&node).await;
    run(&mut client, &SETUP).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_compilers_return_the_results_of_postgres() {
    for direct_rows_max in ["1000", "0"] {
        let (node, mut client) = start(direct_rows_max).await;
        let mut differences = Vec::new();
        for (zone, cases) in RESULTS {
            run(&mut client, &[&format!("SET TIME ZONE {zone}")]).await;
            for (expr, expected) in *cases {
                let outcome = client.query(&format!("SELECT {expr} FROM t")).await;
                let value = outcome.map(|result| result.rows[0][0].clone());
                if value != Ok(Some((*expected).to_owned())) {
                    differences.push(format!("{zone}: {expr}: {value:?}, not {expected}"));
                }
            }
        }
        assert!(
            differences.is_empty(),
            "{direct_rows_max}: {differences:#?}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_convert_local_times() {
    let (node, mut client) = start("1000").await;
    let instant = "TIMESTAMPTZ '2024-07-01 02:00+00'";
    let insert =
        format!("INSERT INTO t VALUES (2, '2024-07-01 12:00', {instant}, {instant}, {instant})");
    let statements = [
        NEW_YORK,
        &insert,
        "INSERT INTO t (id, at, ts) SELECT 3, ts, at FROM t WHERE id = 1",
        "INSERT INTO t (id, ts) VALUES (4, '2024-07-01 12:00')",
        "UPDATE t SET at = ts WHERE ts > '2024-07-01'",
        UTC,
        "SELECT id, at, ts, day, body FROM t WHERE id > 1 ORDER BY id",
    ];
    assert_eq!(
        run(&mut client, &statements).await,
        [
            "2|2024-07-01 16:00:00+00|2024-06-30 22:00:00|2024-06-30|2024-06-30 22:00:00-04",
            "3|2024-03-10 03:30:00+00|2024-03-09 22:30:00",
            "4|2024-07-01 16:00:00+00|2024-07-01 12:00:00",
        ]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parameters_and_copy_are_read_in_the_zone() {
    let (node, mut client) = start("1000").await;
    run(&mut client, &[NEW_YORK]).await;
    for value in ["2024-03-09 22:30", "2024-03-10 12:30+09"] {
        let sql = "SELECT to_timestamp(0) FROM t WHERE at = $1";
        let result = client
            .execute(sql, &[Some(value.to_owned())])
            .await
            .unwrap();
        assert_eq!(result.types, ["timestamptz"]);
        assert_eq!(result.rows, [[Some("1969-12-31 19:00:00-05".to_owned())]]);
    }
    let mut importer = crate::harness::PgClient::open(&node, "root").await;
    importer.ok(NEW_YORK).await;
    importer
        .copy_in("COPY t (id, at) FROM STDIN", "2\t2024-07-01 12:00\n", 100)
        .await;
    let read = [UTC, "SELECT at FROM t WHERE id = 2"];
    assert_eq!(run(&mut client, &read).await, ["2024-07-01 16:00:00+00"]);

    // A binary value is the instant, also inside an array.
    let binary = super::connect(&node, "root").await;
    binary.batch_execute(NEW_YORK).await.unwrap();
    let sql = "SELECT at, ARRAY[at] FROM t WHERE id = 1";
    let row = binary.query_one(sql, &[]).await.unwrap();
    let instant = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_710_041_400);
    assert_eq!(row.get::<_, std::time::SystemTime>(0), instant);
    assert_eq!(row.get::<_, Vec<std::time::SystemTime>>(1), [instant]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cached_statements_views_and_routines_follow_the_zone() {
    let (node, mut client) = start("1000").await;
    let definitions = [
        "CREATE VIEW days AS SELECT at::date AS day FROM t",
        "CREATE FUNCTION day_of(x TIMESTAMPTZ) RETURNS DATE LANGUAGE plpgsql AS $$ DECLARE d TIMESTAMP := x; BEGIN RETURN d::date; END $$",
        "CREATE SHARED TABLE keyed (at TIMESTAMPTZ PRIMARY KEY)",
        "INSERT INTO keyed VALUES ('2024-03-10 03:30+00')",
    ];
    run(&mut client, &definitions).await;
    for (zone, day, found) in [
        (UTC, "2024-03-10", 0),
        (NEW_YORK, "2024-03-09", 1),
        (UTC, "2024-03-10", 0),
    ] {
        for sql in [
            "SELECT at::date FROM t WHERE id = 1",
            "SELECT day FROM days",
            "SELECT day_of(at) FROM t",
            "UPDATE t SET day = at WHERE id = 1 RETURNING day",
        ] {
            assert_eq!(run(&mut client, &[zone, sql]).await, [day], "{zone}: {sql}");
        }
        let lookup = "SELECT at FROM keyed WHERE at = TIMESTAMP '2024-03-09 22:30'";
        assert_eq!(run(&mut client, &[lookup]).await.len(), found, "{zone}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defaults_follow_the_zone_and_stored_conditions_do_not() {
    let (node, mut client) = start("1000").await;
    let statements = [
        "CREATE SHARED TABLE d (id INT PRIMARY KEY, created TIMESTAMPTZ DEFAULT now(), wall TIMESTAMP DEFAULT now(),
           fixed TIMESTAMPTZ CHECK (extract(hour FROM fixed) = 3),
           utc_day DATE GENERATED ALWAYS AS (fixed::date) STORED)",
        NEW_YORK,
        "ALTER TABLE d ALTER COLUMN fixed SET DEFAULT '2024-01-01 22:00'",
        "SET TIME ZONE 'Asia/Tokyo'",
        "INSERT INTO d (id) VALUES (1)",
        UTC,
        "SELECT created > now() - INTERVAL '1 hour' AND created <= now(), wall = created AT TIME ZONE 'Asia/Tokyo', fixed, utc_day FROM d",
    ];
    let rows = run(&mut client, &statements).await;
    assert_eq!(rows, ["t|t|2024-01-02 03:00:00+00|2024-01-02"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_definition_that_depends_on_the_zone_needs_a_session_in_utc() {
    let (node, mut client) = start("1000").await;
    let setup = [
        "CREATE SHARED TABLE members (name TEXT PRIMARY KEY, since TIMESTAMPTZ)",
        "CREATE TOPIC changes",
    ];
    run(&mut client, &setup).await;
    for sql in [
        "CREATE SHARED TABLE d (id INT PRIMARY KEY, at TIMESTAMPTZ CHECK (extract(hour FROM at) >= 9))",
        "ALTER TABLE t ADD CHECK (at::date <= DATE '2026-01-01')",
        "ALTER TABLE t ADD CHECK (at > DATE '2020-01-01')",
        "ALTER TABLE t ADD COLUMN g DATE GENERATED ALWAYS AS (at::date) STORED",
        "CREATE POLICY a ON t FOR SELECT USING (date_trunc('day', at) = at)",
        "CREATE POLICY b ON t FOR INSERT WITH CHECK (day >= current_date)",
        "CREATE POLICY c ON t FOR DELETE USING (ts > now())",
        "CREATE POLICY d ON t FOR SELECT USING (EXISTS (SELECT 1 FROM members WHERE name = CURRENT_USER() AND extract(dow FROM since) = 1))",
        "CREATE UNIQUE INDEX ON t (body) WHERE at = TIMESTAMPTZ '2026-01-01 00:00'",
        "ALTER TOPIC changes ADD SOURCE t ON INSERT WHERE extract(hour FROM at) = 9",
        "CREATE SCHEDULE cleanup CRON '0 3 1 1 *' AS DELETE FROM t WHERE day < current_date",
    ] {
        run(&mut client, &[NEW_YORK]).await;
        let error = client.query(sql).await.unwrap_err();
        assert!(error.contains("time zone"), "{sql}: {error}");
        run(&mut client, &[UTC, sql]).await;
    }
    let in_any_zone = [
        NEW_YORK,
        "CREATE SHARED TABLE e (id INT PRIMARY KEY, a TIMESTAMPTZ, b TIMESTAMPTZ, day DATE,
           CHECK (b > a AND b <= a + INTERVAL '30 days' AND extract(dow FROM day) < 6),
           CHECK (extract(hour FROM a AT TIME ZONE 'America/New_York') >= 9))",
        "CREATE POLICY recent ON e FOR DELETE USING (b > now() AND a > now() - INTERVAL '1 day')",
        "CREATE SCHEDULE often EVERY '1 hour' AS DELETE FROM e WHERE b < $2",
        "CREATE SCHEDULE yearly CRON '0 3 1 1 *' AT TIME ZONE 'UTC' AS DELETE FROM e WHERE b < $2",
        // The stored definitions are not checked again.
        "ALTER TABLE t ADD COLUMN n INT",
        "ALTER POLICY d ON t RENAME TO on_mondays",
    ];
    run(&mut client, &in_any_zone).await;
    let local =
        "CREATE SCHEDULE nightly CRON '0 3 * * *' AT TIME ZONE 'Asia/Tokyo' AS DELETE FROM e";
    let error = client.query(local).await.unwrap_err();
    assert!(error.contains("must be 'UTC'"), "{error}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instant_is_assigned_as_the_writers_local_time() {
    let (node, mut client) = start("1000").await;
    let statements = [
        "CREATE SHARED TABLE d (id INT PRIMARY KEY, wall TIMESTAMP DEFAULT (TIMESTAMPTZ '2024-01-01 00:00+00'), clock TIME)",
        NEW_YORK,
        "INSERT INTO d (id, clock) VALUES (1, TIMESTAMPTZ '2024-01-01 00:00+00') RETURNING wall, clock",
    ];
    let rows = run(&mut client, &statements).await;
    assert_eq!(rows, ["2023-12-31 19:00:00|19:00:00"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_series_in_from_reads_columns_and_subqueries() {
    let (node, mut client) = start("1000").await;
    for from in [
        "t, LATERAL generate_series(day, day + 1, '1 day') g",
        "generate_series((SELECT min(day) FROM t), (SELECT max(day) + 1 FROM t), '1 day') g",
    ] {
        let sql = format!("SELECT g FROM {from} ORDER BY 1");
        let rows = run(&mut client, &[NEW_YORK, &sql]).await;
        assert_eq!(rows, ["2024-03-10 00:00:00-05", "2024-03-11 00:00:00-04"]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clock_of_a_catalog_query_follows_the_zone() {
    let (node, mut client) = start("1000").await;
    // At any time, one of these zones has another date than UTC.
    for (zone, offset) in [("Pacific/Kiritimati", "+14"), ("Pacific/Pago_Pago", "-11")] {
        let set = format!("SET TIME ZONE '{zone}'");
        let query = "SELECT current_date, now(), current_setting('TimeZone')";
        let rows = run(&mut client, &[&set, query]).await;
        let (date, rest) = rows[0].split_once('|').unwrap();
        assert!(rest.starts_with(&format!("{date} ")), "{rows:?}");
        assert!(rest.ends_with(&format!("{offset}|{zone}")), "{rows:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forms_that_would_ignore_the_zone_are_rejected() {
    let (node, mut client) = start("1000").await;
    run(&mut client, &[NEW_YORK]).await;
    for (expr, message) in [
        ("at AT TIME ZONE '+02:00'", "east or west"),
        ("ARRAY[ts] || at", "converting an array"),
        (
            "count(*) OVER (ORDER BY at ROWS 1 PRECEDING EXCLUDE CURRENT ROW)",
            "EXCLUDE in a window frame",
        ),
        (
            "count(*) OVER (ORDER BY at RANGE INTERVAL '1 day' PRECEDING)",
            "RANGE of days",
        ),
    ] {
        let error = client
            .query(&format!("SELECT {expr} FROM t"))
            .await
            .unwrap_err();
        assert!(error.contains(message), "{error}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_readers_zone_does_not_change_the_literals_of_a_view() {
    for direct_rows_max in ["1000", "0"] {
        let (node, mut client) = start(direct_rows_max).await;
        let views = [
            "CREATE VIEW recent AS SELECT id, at FROM t WHERE at >= '2024-03-10' AND day = '2024-03-10'",
            "CREATE VIEW early AS SELECT id FROM t WHERE at < TIMESTAMPTZ '2024-03-10 01:00'",
            "CREATE VIEW nested AS SELECT id FROM recent",
        ];
        run(&mut client, &views).await;
        for zone in [UTC, NEW_YORK] {
            for (view, count) in [("recent", "1"), ("early", "0"), ("nested", "1")] {
                let sql = format!("SELECT count(*) FROM {view}");
                let rows = run(&mut client, &[zone, &sql]).await;
                assert_eq!(rows, [count], "{zone}: {sql}");
            }
        }
        // The query's own literals are read in its zone.
        let own = "SELECT id FROM recent WHERE at = '2024-03-09 22:30'";
        assert_eq!(run(&mut client, &[own]).await, ["1"]);
        let both = "SELECT id FROM recent WHERE at < TIMESTAMPTZ '2024-03-10'";
        assert_eq!(run(&mut client, &[both]).await, ["1"]);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn definitions_read_their_times_in_the_zone_of_their_creator() {
    let (node, mut client) = start("1000").await;
    // The row satisfies the condition only if `at` is compared with times in New York.
    let condition = "at < '2024-03-10' AND day = '2024-03-10' AND ts BETWEEN '2024-03-09' AND '2024-03-09 23:00'
        AND at IN ('2024-03-09 22:30') AND at = '2024-03-09 22:30'::timestamptz AND at > TIMESTAMPTZ '2024-03-09'";
    let definitions = [
        NEW_YORK,
        &format!("CREATE VIEW v AS SELECT id FROM t WHERE {condition}"),
        &format!("ALTER TABLE t ADD CONSTRAINT c CHECK ({condition})"),
        &format!("CREATE POLICY p ON t FOR SELECT USING ({condition})"),
        "CREATE VIEW instants AS SELECT id FROM t WHERE to_timestamp(id) = '1969-12-31 19:00:01'",
        "CREATE VIEW dates AS SELECT id FROM t WHERE day BETWEEN '2024-03-10' AND now()",
    ];
    run(&mut client, &definitions).await;
    for zone in [UTC, NEW_YORK, "SET TIME ZONE 'Asia/Tokyo'"] {
        for view in ["v", "instants", "dates"] {
            let sql = format!("SELECT id FROM {view}");
            assert_eq!(
                run(&mut client, &[zone, &sql]).await,
                ["1"],
                "{zone}: {sql}"
            );
        }
    }
    let policy = run(&mut client, &["SHOW POLICIES FOR TABLE t"])
        .await
        .concat();
    let stored = "at < '2024-03-10 05:00:00Z' AND day = '2024-03-10'";
    assert!(policy.contains(stored), "{policy}");
    let untyped = "CREATE VIEW w AS SELECT coalesce(at, '2024-03-10') AS at FROM t";
    let error = client.query(untyped).await.unwrap_err();
    assert!(error.contains("has no offset"), "{error}");
    node.stop().await;
}
