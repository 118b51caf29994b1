//! Tests that exports and imports round-trip, and that rejected rows are reported.

use kalam_link::{Json, json};

use crate::import_export_harness::{CommandOutput, Node};

const FORMATS: [&str; 5] = ["csv", "tsv", "ndjson", "json", "parquet"];

const COLUMNS: &str = "id INT PRIMARY KEY, b BOOLEAN, s SMALLINT, i INT, l BIGINT, f REAL, d DOUBLE, \
    n DECIMAL(38, 3), t TEXT, v VARCHAR(10), ts TIMESTAMP, dt DATETIME, day DATE, clock TIME, j JSON, raw BYTES, u UUID, \
    e EMBEDDING(2)";

fn rows_of_all_types() -> Vec<Vec<Json>> {
    let uuid = "67e55044-10b1-426f-9247-bb680e5fe0c8";
    let nulls = vec![Json::Null; 17];
    let mut rows = vec![
        json!([
            true,
            -3,
            70_000,
            "9007199254740993",
            0.1,
            0.1,
            "12345.678",
            "text",
            "ten chars!",
            1_769_862_600_250_000_i64,
            1_769_862_600_000_000_i64,
            20_484,
            45_000_250_000_i64,
            "{\"a\": [1, 2.50]}",
            [0, 255, 10],
            uuid,
            [0.5, -1]
        ]),
        json!([
            false,
            i16::MIN,
            i32::MIN,
            i64::MIN.to_string(),
            "-Infinity",
            "-Infinity",
            "-99999999999999999999999999999999999.999",
            "",
            "",
            // Just outside the years 1 to 9999, so that an export writes numbers.
            -62_135_596_800_000_001_i64,
            -62_135_596_800_000_001_i64,
            i32::MIN,
            0,
            "null",
            [],
            uuid,
            ["-Infinity", "NaN"]
        ]),
        json!([
            true,
            i16::MAX,
            i32::MAX,
            i64::MAX.to_string(),
            "NaN",
            "NaN",
            "99999999999999999999999999999999999.999",
            "🦀 \"q\", ;\r\n\t\\ \u{fffd}\u{202e}x",
            "🦀🦀",
            253_402_300_800_000_000_i64,
            253_402_300_800_000_000_i64,
            i32::MAX,
            86_399_999_999_i64,
            "\"NULL\"",
            [34, 44, 13, 10],
            uuid,
            [3.402_823_5e38, 1e-45]
        ]),
        json!([
            null,
            0,
            0,
            "0",
            f32::MIN_POSITIVE,
            f64::MIN_POSITIVE,
            "0.000",
            "NULL",
            " ",
            0,
            0,
            0,
            1,
            "[]",
            [0],
            "00000000-0000-0000-0000-000000000000",
            [0, "Infinity"]
        ]),
        json!([
            true,
            1,
            1,
            "1",
            16_777_216,
            f64::MAX,
            "0.001",
            "\u{feff}a\nb",
            ",",
            -1,
            -1,
            -1,
            1,
            "1e2",
            [1],
            uuid,
            [0.1, 0.2]
        ]),
    ];
    rows.push(Json::from(nulls));
    rows.into_iter()
        .map(|row| row.as_array().unwrap().clone())
        .collect()
}

async fn with_all_types() -> Node {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io").await;
    for table in FORMATS.into_iter().chain(["source"]) {
        node.rows(&format!("CREATE SHARED TABLE io.{table} ({COLUMNS})"))
            .await;
    }
    for (id, mut row) in rows_of_all_types().into_iter().enumerate() {
        row.insert(0, json!(id));
        let numbers: Vec<String> = (1..=row.len()).map(|number| format!("${number}")).collect();
        let sql = format!("INSERT INTO io.source VALUES ({})", numbers.join(", "));
        node.client.query(sql, &row).await.unwrap();
    }
    node
}

#[tokio::test]
async fn every_type_round_trips_in_every_format() {
    let node = with_all_types().await;
    let expected = node.rows("SELECT * FROM io.source ORDER BY id").await;
    assert_eq!(expected.len(), 6);
    for format in FORMATS {
        let file = format!("rows.{format}");
        let exported = node.run(&["export", "io.source", "--to", &file]).ok();
        assert!(
            exported.stderr.starts_with("exported 6 rows"),
            "{exported:?}"
        );
        assert_eq!(exported.stdout, "");
        let table = format!("io.{format}");
        let imported = node.run(&["import", &file, "--into", &table]).ok();
        assert!(
            imported.stderr.starts_with("imported 6 rows"),
            "{imported:?}"
        );
        let found = node
            .rows(&format!("SELECT * FROM {table} ORDER BY id"))
            .await;
        assert_eq!(found, expected, "{format}");
    }
}

#[tokio::test]
async fn ndjson_export_uses_the_protocol_encoding() {
    let node = with_all_types().await;
    let sql = "SELECT * FROM io.source ORDER BY id";
    let exported = node
        .run(&["export", "--query", sql, "--format", "ndjson"])
        .ok();
    let mut expected = node.rows(sql).await;
    // An import could not infer the unit of 1 or -1, so these values are strings.
    expected[3][13] = json!("00:00:00.000001");
    expected[4][10] = json!("1969-12-31T23:59:59.999999");
    expected[4][11] = json!("1969-12-31T23:59:59.999999Z");
    expected[4][13] = json!("00:00:00.000001");
    let lines: Vec<Vec<Json>> = exported
        .stdout
        .lines()
        .map(|line| {
            let object: serde_json::Map<String, Json> = serde_json::from_str(line).unwrap();
            let names = COLUMNS.split(", ").filter(|part| part.contains(' '));
            let names = names.map(|part| part.split_whitespace().next().unwrap());
            names.map(|name| object[name].clone()).collect()
        })
        .collect();
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn rejected_rows_are_reported_and_the_others_are_imported() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, v VARCHAR(5))")
        .await;
    let text = "id,v\n1,one\n2\n3,\"three\nlines\"\nx,four\n5,much too long\n1,again\n6,\"\"\n7,\n8,a\"b\n";
    std::fs::write(node.path("in.csv"), text).unwrap();
    let ran = node.run(&[
        "import",
        "in.csv",
        "--into",
        "io.t",
        "--rejects",
        "refused.ndjson",
    ]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(
        ran.stderr.contains("imported 3 rows into io.t, 6 rejected"),
        "{ran:?}"
    );
    let rejected_rows = std::fs::read_to_string(node.path("refused.ndjson")).unwrap();
    let rejected_rows: Vec<Json> = rejected_rows
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let reported: Vec<(u64, &str)> = rejected_rows
        .iter()
        .map(|row| {
            (
                row["line"].as_u64().unwrap(),
                row["reason"].as_str().unwrap(),
            )
        })
        .collect();
    for ((line, reason), (expected, part)) in reported.iter().zip([
        (3, "1 fields instead of 2"),
        (4, "VARCHAR"),
        (6, "field 1"),
        (7, "VARCHAR"),
        (8, "CONSTRAINT_VIOLATION"),
        (11, "quote"),
    ]) {
        assert_eq!(*line, expected, "{reported:?}");
        assert!(part == "VARCHAR" || reason.contains(part), "{reason}");
        assert!(ran.stderr.contains(&format!("line {line}: ")), "{ran:?}");
    }
    assert_eq!(reported.len(), 6, "{reported:?}");
    let found = node.rows("SELECT id, v FROM io.t ORDER BY id").await;
    assert_eq!(json!(found), json!([[1, "one"], [6, ""], [7, null]]));

    let ran = node.run(&["import", "in.csv", "--into", "io.t", "--max-rejects", "0"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(ran.stderr.contains("--max-rejects 0"), "{ran:?}");
}

#[tokio::test]
async fn an_export_that_would_miss_other_users_rows_fails() {
    let node = Node::start();
    node.rows(
        "CREATE USER TABLE notes (id INT PRIMARY KEY); CREATE USER 'ann' WITH INTERNAL;
        EXECUTE AS USER 'ann' (INSERT INTO notes VALUES (1))",
    )
    .await;
    let ran = node.run(&["export", "notes", "--to", "notes.csv"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    let hint = r#"--query "SELECT * FROM all_users('default.notes')""#;
    assert!(ran.stderr.contains(hint), "{ran:?}");
    assert!(!node.path("notes.csv").exists());
    let query = "SELECT _user, id FROM all_users('notes')";
    let exported = node.run(&["export", "--query", query]).ok();
    assert_eq!(
        Vec::from_iter(exported.stdout.lines()),
        ["_user,id", "ann,1"]
    );
    std::fs::write(node.path("own.csv"), "id\n2\n").unwrap();
    let ran = node.run(&["import", "own.csv", "--into", "notes"]).ok();
    let warning = "only `root` will see the imported rows";
    assert!(ran.stderr.contains(warning), "{ran:?}");
}

#[tokio::test]
async fn rejected_row_cannot_control_the_terminal() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, b BOOLEAN)")
        .await;
    std::fs::write(node.path("in.csv"), "id,b\n1,\u{1b}[2J\n").unwrap();
    let ran = node.run(&["import", "in.csv", "--into", "io.t"]);
    let reported = r"line 2: field 2: '\u{1b}[2J' is not a valid BOOLEAN";
    assert!(ran.stderr.contains(reported), "{ran:?}");
}

#[tokio::test]
async fn ndjson_may_begin_with_a_byte_order_mark() {
    let node = Node::start();
    node.rows(
        "CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, v TEXT DEFAULT 'new')",
    )
    .await;
    let import = ["import", "in.ndjson", "--into", "io.t"];
    let text = "\u{feff}{\"id\":1}\r\n{\"id\":2}\r\n";
    std::fs::write(node.path("in.ndjson"), text).unwrap();
    node.run(&import).ok();
    let rows = node.rows("SELECT * FROM io.t ORDER BY id").await;
    assert_eq!(json!(rows), json!([[1, "new"], [2, "new"]]));

    std::fs::write(node.path("in.ndjson"), vec![b'['; (16 << 20) + 1]).unwrap();
    let ran = node.run(&import);
    let reported = "line 1 has more than 16777216 bytes";
    assert!(ran.stderr.contains(reported), "{}", ran.stderr);
}

#[tokio::test]
#[ignore = "slow"]
async fn first_valid_ndjson_row_determines_the_columns() {
    let node = Node::start();
    node.rows(
        "CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, v TEXT DEFAULT 'new')",
    )
    .await;
    let import = ["import", "in.ndjson", "--into", "io.t"];
    let text = b"{\"id\":0,\n\n{id:0}\n{}\n{\"id\":1}\n{\"id\":2}\n";
    std::fs::write(node.path("in.ndjson"), text).unwrap();
    let ran = node.run(&import);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(
        ran.stderr.contains("imported 2 rows into io.t, 3 rejected"),
        "{ran:?}"
    );
    for line in ["line 1: ", "line 3: ", "line 4: "] {
        assert!(ran.stderr.contains(line), "{ran:?}");
    }
    let rows = node.rows("SELECT * FROM io.t ORDER BY id").await;
    assert_eq!(json!(rows), json!([[1, "new"], [2, "new"]]));

    std::fs::write(node.path("in.ndjson"), "id;v\n".repeat(500_000)).unwrap();
    let ran = node.run(&import);
    let reported = "lines of in.ndjson is a JSON object or array";
    assert!(ran.stderr.contains(reported), "{}", ran.stderr);
}

#[tokio::test]
async fn import_that_cannot_start_leaves_no_state_file() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE STREAM TABLE io.t (v TEXT) WITH (TTL_SECONDS=600)")
        .await;
    std::fs::write(node.path("in.csv"), "v\none\n").unwrap();
    let import = ["import", "in.csv", "--into", "io.t", "--on-conflict"];
    let ran = node.run(&[&import[..], &["nothing"]].concat());
    assert!(ran.stderr.contains("has no primary key"), "{ran:?}");
    assert!(!node.path("in.csv.import-state").exists());
}

#[tokio::test]
async fn on_conflict_selects_the_action() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, v TEXT); INSERT INTO io.t VALUES (1, 'old')").await;
    std::fs::write(
        node.path("in.ndjson"),
        "{\"id\":1,\"v\":\"new\"}\n[2,\"two\"]\n",
    )
    .unwrap();
    let import = ["import", "in.ndjson", "--into", "io.t", "--on-conflict"];
    let ran = node.run(&[&import[..], &["nothing"]].concat()).ok();
    assert!(
        ran.stderr
            .contains("imported 1 row into io.t, 1 already existed"),
        "{ran:?}"
    );
    let rows = node.rows("SELECT * FROM io.t ORDER BY id").await;
    assert_eq!(json!(rows), json!([[1, "old"], [2, "two"]]));
    node.run(&[&import[..], &["update"]].concat()).ok();
    let rows = node.rows("SELECT * FROM io.t ORDER BY id").await;
    assert_eq!(json!(rows), json!([[1, "new"], [2, "two"]]));
}

#[tokio::test]
async fn a_failed_export_leaves_no_file() {
    let node = Node::start();
    let ran = node.run(&["export", "no.table", "--to", "out.csv"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    let query = "SELECT 1 / (n - 1) FROM (VALUES (1)) AS t(n)";
    let ran = node.run(&["export", "--query", query, "--to", "out.csv"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(!node.path("out.csv").exists());
    let empty = node
        .run(&["export", "--query", "SELECT 1 AS a WHERE false"])
        .ok();
    assert_eq!(empty.stdout, "a\n");
}

#[tokio::test]
async fn rejects_file_never_overwrites_the_input() {
    let node = Node::start();
    std::fs::write(node.path("in.csv"), "id\n1\n").unwrap();
    std::fs::hard_link(node.path("in.csv"), node.path("same.csv")).unwrap();
    let assert_rejected = |ran: CommandOutput| {
        let explains_why = ran.stderr.contains("--rejects names the input itself");
        assert!(explains_why, "{ran:?}");
    };
    for rejects in ["in.csv", "./in.csv", "same.csv"] {
        assert_rejected(node.run(&["import", "in.csv", "--into", "io.t", "--rejects", rejects]));
    }
    let piped = ["import", "-", "--into", "io.t", "--format", "csv"];
    let mut piped = node.kalam(&[&piped[..], &["--rejects", "in.csv"]].concat());
    piped.stdin(std::fs::File::open(node.path("in.csv")).unwrap());
    assert_rejected(CommandOutput::from(piped.output().unwrap()));
    let text = std::fs::read_to_string(node.path("in.csv")).unwrap();
    assert_eq!(text, "id\n1\n");
}
