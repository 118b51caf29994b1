//! Tests exports of values that a spreadsheet or a lenient import could misread.

use super::Table;

fn exported(table: &Table, options: &[&str]) -> String {
    let export = ["export", "--query", "SELECT * FROM t ORDER BY 1"];
    table.node.run(&[&export, options].concat()).ok().stdout
}

#[tokio::test]
async fn formulas_are_escaped_for_excel_and_round_trip() {
    let table = Table::with("id INT PRIMARY KEY, v TEXT, n DOUBLE");
    let rows = "1,=1+1,-2.5\n2,'@a,-Infinity\n3,'tis;=1,\n4,-1,\n";
    table
        .import("in.csv --no-header", rows)
        .succeeds_with_rows(rows);
    let file = exported(&table, &["--excel"]);
    assert_eq!(
        file,
        "\u{feff}id,v,n\r\n1,'=1+1,-2.5\r\n2,''@a,'-Infinity\r\n3,\"'tis;=1\",\r\n4,'-1,\r\n"
    );
    table
        .import("in.csv --excel", &file)
        .succeeds_with_rows(rows);
    table
        .import("in.csv", &file)
        .prints("use --excel to remove it");
    let header = table
        .node
        .run(&["-c", r#"\copy (SELECT 1 AS "=a") to stdout (excel)"#])
        .ok();
    assert_eq!(header.stdout, "\u{feff}'=a\r\n1\r\n");
    for file in ["out.xlsx", "out.json"] {
        let ran = table.node.run(&["export", "t", "--excel", "--to", file]);
        assert!(
            ran.code == Some(1) && ran.stderr.contains("--excel"),
            "{ran:?}"
        );
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn values_that_look_like_other_units_round_trip() {
    let table = Table::with(
        "id INT PRIMARY KEY, at TIMESTAMP, day DATE, clock TIME, n DECIMAL(6,3), v TEXT",
    );
    let rows = "1,1970-01-21T06:06:40,2095-06-17,00:00:00.001830,1.234, n/a;| \n\
        2,1972-01-01T00:00:00,+-800000,00:00:00.000001,,\n\
        3,+-631152000000000000,+3000000,,,\n";
    table
        .import("in.csv --no-header", rows)
        .succeeds_with_rows(rows);
    for file in [
        "out.csv",
        "out.tsv",
        "out.ndjson",
        "out.json",
        "out.parquet",
    ] {
        exported(&table, &["--to", file]);
        table
            .import(file, std::fs::read(table.node.path(file)).unwrap())
            .succeeds_with_rows(rows);
    }
}

#[tokio::test]
async fn create_recognizes_the_mixed_dates_and_times_of_a_json_export() {
    let table = Table::with("id INT PRIMARY KEY, day DATE, at TIMESTAMP, clock TIME");
    let rows = "1,2024-06-01,2024-06-01T10:00:00,18:30:00\n\
        2,1974-01-01,1972-01-01T00:00:00,00:00:05\n3,,,\n";
    table
        .import("in.csv --no-header", rows)
        .succeeds_with_rows(rows);
    let file = exported(&table, &["--format", "ndjson"]);
    table
        .import("in.ndjson --create --key id", file)
        .succeeds_with_rows(rows);
    // An export would write this date as a number.
    let other = "{\"id\":1,\"day\":5}\n{\"id\":2,\"day\":\"2024-06-01\"}\n";
    table
        .import("in.ndjson --create --key id", other)
        .succeeds_with_rows("1,5\n2,2024-06-01\n");
}

#[tokio::test]
async fn row_of_nulls_is_imported_if_the_table_allows_it() {
    let table = Table::with("id INT PRIMARY KEY DEFAULT 1, a TEXT, b INT");
    table
        .import("in.csv", "a,b\n,\n")
        .succeeds_with_rows("1,,\n")
        .prints("rows without any value");
}
