//! Tests `--create`, which creates a table that can hold the file.

use super::{INVOICES, MEMBERS, Outcome, READINGS, RECIPES, Table, without_header};

/// Asserts the column definitions in the printed CREATE statement, ignoring quotes.
#[track_caller]
pub fn assert_columns(outcome: Outcome, expected: &str) {
    let stderr = outcome.ran.ok().stderr;
    let lines: Vec<&str> = stderr
        .lines()
        .filter_map(|line| line.strip_prefix("  "))
        .collect();
    assert_eq!(lines.join(" ").replace('"', ""), expected);
}

#[tokio::test]
async fn each_sample_gets_its_types() {
    let table = Table::with("id INT PRIMARY KEY");
    assert_columns(
        table
            .import(
                "- --format csv --create --key invoice_id",
                format!("Invoices\n\n{INVOICES}"),
            )
            .succeeds_with_rows(without_header(INVOICES)),
        "invoice_id BIGINT, client TEXT, issued_on DATE, paid_at TIMESTAMP, items BIGINT, amount DECIMAL(18,2), \
         settled BOOLEAN, PRIMARY KEY (invoice_id)",
    );
    assert_columns(
        table.import("in.tsv --create", MEMBERS),
        "row_id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), id BIGINT, full_name TEXT, born DATE, wakes_at TIME, \
         height DECIMAL(18,3)",
    );
    assert_columns(
        table.import("in.jsonl --create --key station,at", READINGS),
        "id BIGINT, station TEXT, at DATETIME, level DECIMAL(18,3), samples BIGINT, PRIMARY KEY (station, at)",
    );
    let recipes = "id BIGINT, title TEXT, steps TEXT, cost DECIMAL(18,2), added DATE, extras JSON, PRIMARY KEY (id)";
    assert_columns(table.import("in.json --create --key id", RECIPES), recipes);
    table.node.run(&["export", "t", "--to", "in.parquet"]).ok();
    let parquet = std::fs::read(table.node.path("in.parquet")).unwrap();
    assert_columns(
        table.import("in.parquet --create --key id", parquet),
        recipes,
    );
}

#[tokio::test]
async fn codes_stay_text_and_headers_become_names() {
    let table = Table::with("id INT PRIMARY KEY");
    let text = "Nr.;Zip;Phone;Größe;x\"); --;select;at\n1;01067;+4930;1.234;1.2.10;7;1750000000\n2;10115;+331;2,5;1.3.11;a;\n"
        .replace("x\"); --", "\"x\"\"); --\"");
    assert_columns(
        table
            .import("in.csv --create --key Nr. --time-unit at=s", text)
            .succeeds_with_rows(
                "1,01067,+4930,1234.0,1.2.10,7,2025-06-15T15:06:40\n2,10115,+331,2.5,1.3.11,a,\n",
            ),
        "nr BIGINT, zip TEXT, phone TEXT, grosse DECIMAL(18,1), x TEXT, select TEXT, at TIMESTAMP, PRIMARY KEY (nr)",
    );
}

#[tokio::test]
async fn ambiguous_input_creates_no_table_and_copy_accepts_the_option() {
    let table = Table::with("id INT PRIMARY KEY");
    let text = "id,day\n1,03/04/2024\n";
    table
        .import("in.csv --create --key no", text)
        .fails("no column `no`");
    table.import("in.csv --create", text).fails("--date-order");
    table.sql(r"\copy t from in.csv (create, key id, date_order dmy)");
    assert_eq!(table.rows(), "1,2024-04-03\n");
    let again = table
        .node
        .run(&["import", "in.csv", "--into", "t", "--create"]);
    assert!(again.stderr.contains("omit --create"), "{again:?}");
}

#[tokio::test]
async fn header_and_delimiter_are_detected_from_the_row_shape() {
    let table = Table::with("id INT PRIMARY KEY");
    for title in ["", "Report\n", "Report,,\n", "Exported:,today\n"] {
        let text = format!("{title}land,2023,2024\na|b,1,2\nc|d,3,4\n");
        table
            .import("in.csv --create --key land", text)
            .succeeds_with_rows("a|b,1,2\nc|d,3,4\n");
    }
    let arguments = "in.csv --create --no-header --key column_1";
    table
        .import(arguments, "1;2,5\n2;3\n")
        .succeeds_with_rows("1,2.5\n2,3.0\n");
    table
        .import(arguments, "1;2,5\n2;3,5\n")
        .fails("--delimiter");
}

#[tokio::test]
async fn json_strings_stay_text() {
    let table = Table::with("id INT PRIMARY KEY");
    let text = r#"[
        {"id": 1, "version": "2.1", "host": "10.100.200.250", "country": "NO", "build": "2024.1.15", "mixed": 1},
        {"id": 2, "version": "2.10", "host": "10.100.200.251", "country": "NO", "build": "2024.2.1", "mixed": "2.10"}
    ]"#;
    assert_columns(
        table
            .import("in.json --create --key id", text)
            .succeeds_with_rows(
                "1,2.1,10.100.200.250,NO,2024.1.15,1\n2,2.10,10.100.200.251,NO,2024.2.1,2.10\n",
            ),
        "id BIGINT, version TEXT, host TEXT, country TEXT, build TEXT, mixed TEXT, PRIMARY KEY (id)",
    );
}

#[tokio::test]
async fn ip_addresses_in_csv_stay_text() {
    Table::with("id INT PRIMARY KEY")
        .import("in.csv --create --key id", "id,host\n1,10.100.200.250\n")
        .succeeds_with_rows("1,10.100.200.250\n");
}

#[tokio::test]
async fn a_failed_import_leaves_no_table_and_no_state_file() {
    let table = Table::with("id INT PRIMARY KEY");
    for (options, text) in [
        ("", "id,a\n,x\n,y\n"),
        (" --max-rejects 0", "id,a\n1,x\n1,y\n"),
        (" --rejects missing/rejects.ndjson", "id,a\n1,x\n"),
    ] {
        table
            .import(&format!("in.csv --create --key id{options}"), text)
            .fails("dropped the new table");
        let select = table.node.run(&["-c", "SELECT * FROM t"]);
        assert!(select.stderr.contains("table not found"), "{select:?}");
        assert!(!table.node.path("in.csv.import-state").exists());
    }
}

#[tokio::test]
async fn the_table_stays_if_some_rows_are_stored_or_the_file_has_none() {
    let table = Table::with("id INT PRIMARY KEY");
    table
        .import("in.csv --create --key id", "id,a\n1,x\n,y\n")
        .fails_with_rows("1,x\n");
    table
        .import("in.csv --create --key id", "id,a\n")
        .succeeds_with_rows("");
    table.sql("SELECT * FROM t");
}
