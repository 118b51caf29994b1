//! Tests imports of NDJSON and JSON arrays.

use super::{READINGS, RECIPES, Table};

#[tokio::test]
#[ignore = "slow"]
async fn ndjson_and_arrays_import_equally_with_either_extension() {
    let table = Table::with(
        "id INT PRIMARY KEY, station TEXT, at DATETIME, level DECIMAL(8,3), samples INT",
    );
    let rows = "1,Zürich Süd,2025-01-15T06:00:00Z,-3.250,12\n2,Tromsø,2025-07-01T12:30:45Z,1204.500,\n\
        3,Cádiz,2025-10-26T01:59:59Z,0.125,3\n";
    for text in [
        READINGS.to_owned(),
        READINGS.replace('\n', "\r"),
        READINGS
            .replace(":12}", ":12.0}")
            .replace("\"2025-01-15T06:00:00Z\"", "1736920800000"),
        format!("[{}]", READINGS.trim().replace('\n', ",")),
    ] {
        table.import("in.jsonl", &text).succeeds_with_rows(rows);
        table.import("in.json", &text).succeeds_with_rows(rows);
    }
}

#[tokio::test]
async fn nested_values_go_into_json_columns_and_errors_have_line_numbers() {
    let table = Table::with(
        "id INT PRIMARY KEY, title TEXT, steps TEXT, cost DECIMAL(6,2), added DATE, extras JSON",
    );
    let first = "1,Crème brûlée,\"Heat the cream.\nAdd \"\"real\"\" vanilla [1}.\",4.75,2025-02-14,\"{\"\"minutes\"\":[20,45]}\"\n";
    let second = "2,Käsespätzle,\"Scrape, boil\nand bake.\",12.10,2025-09-03,\n";
    table
        .import("in.json", RECIPES)
        .succeeds_with_rows(&[first, second].concat());
    table
        .import("in.json", RECIPES.replace("12.1", "12 1"))
        .fails_with_rows(first)
        .prints("line 10: ");
    table
        .import("in.json", RECIPES.replace("\n]", ""))
        .fails("line 1: the bracket");
    table
        .import("in.json", format!("{{\"data\": {RECIPES}}}"))
        .fails("jq .KEY");
    table
        .import("in.json", RECIPES.replace('\n', "\r"))
        .succeeds_with_rows(&[first, second].concat());
    table.import("in.json", "[1]").fails("is not a JSON object");
}

#[tokio::test]
async fn the_values_of_generated_columns_are_ignored() {
    let table = Table::with("id INT PRIMARY KEY, twice INT GENERATED ALWAYS AS (id * 2) STORED");
    table
        .import("in.json", r#"{"id":1,"twice":7}"#)
        .succeeds_with_rows("1,2\n");
}

#[tokio::test]
async fn an_identity_is_imported_but_never_overwritten() {
    let table = Table::with("id INT PRIMARY KEY, n INT GENERATED ALWAYS AS IDENTITY, v TEXT");
    let rows = r#"{"id":1,"n":7,"v":"a"} {"id":1,"n":8,"v":"b"}"#.replace(' ', "\n");
    let arguments = "in.jsonl --on-conflict update --batch-rows 1 --in-flight 1";
    table.import(arguments, &rows).succeeds_with_rows("1,7,b\n");
}

#[tokio::test]
async fn objects_may_have_different_keys() {
    let table = Table::with("id INT PRIMARY KEY, a TEXT DEFAULT 'a', b TEXT DEFAULT 'b'");
    let text = "{\"id\":1,\"a\":7}\n{\"b\":\"x\",\"ID\":2,\"a\":null}\n{\"id\":3}\n";
    for arguments in ["in.jsonl", "- --format ndjson --batch-rows 1"] {
        table
            .import(arguments, text)
            .succeeds_with_rows("1,7,b\n2,,x\n3,,b\n");
    }
    table
        .import("in.jsonl", "{\"id\":1,\"id\":2}")
        .fails("two values for `id`");
    let keys: String = (0..=10_000)
        .map(|key| format!("{{\"{key}\":0}}\n"))
        .collect();
    table.import("in.jsonl", keys).fails("10000 different keys");
}

#[tokio::test]
async fn ambiguous_time_numbers_need_a_unit() {
    let table = Table::with("id INT PRIMARY KEY, at TIMESTAMP, day DATE");
    let first = "[1,1750000000000000,20254]\n";
    table
        .import("in.jsonl", first)
        .succeeds_with_rows("1,2025-06-15T15:06:40,2025-06-15\n");
    for date in ["2024", "240131"] {
        table
            .import("in.jsonl", format!("[1,null,{date}]\n"))
            .fails("--time-unit");
    }
    let both = format!("{first}[2,172800000000,47482]\n");
    table
        .import("in.jsonl", &both)
        .fails("--time-unit milliseconds");
    table
        .import("in.jsonl --time-unit at=us", &both)
        .fails("--time-unit excel");
    table
        .import("in.jsonl --time-unit at=us,day=days", &both)
        .succeeds_with_rows("1,2025-06-15T15:06:40,2025-06-15\n2,1970-01-03T00:00:00,2100-01-01\n");
}

#[tokio::test]
async fn pythons_nan_is_a_float_or_a_missing_value() {
    let text = r#"{"id": 1, "x": NaN, "n": NaN, "word": NaN, "day": NaN, "doc": {"NaN": [NaN, "é\" NaN"]}}
{"id": 2, "x": -Infinity, "n": 2, "word": "NaN", "day": "2024-06-01", "doc": null}
{"id": 3, "x": Infinity}
"#;
    let rows = |n: [&str; 2]| {
        let doc = r#""{""NaN"": [null, ""é\"" NaN""]}""#;
        format!(
            "1,NaN,{},,,{doc}\n2,-Infinity,{},NaN,2024-06-01,\n3,Infinity,,,,\n",
            n[0], n[1]
        )
    };
    let table = Table::with("id INT PRIMARY KEY, x DOUBLE, n INT, word TEXT, day DATE, doc JSON");
    table
        .import("in.jsonl", text)
        .succeeds_with_rows(&rows(["", "2"]))
        .prints("n: NaN is stored as NULL (first on line 1)");
    for invalid in [
        r#"{"id": 1, "n": Infinity}"#,
        r#"{"id": 1, "word": 1NaN}"#,
        r#"{"id": 1, NaN: 1}"#,
    ] {
        table.import("in.jsonl", invalid).fails("line 1: ");
    }
    table
        .import("in.jsonl --create --key id", text)
        .succeeds_with_rows(&rows(["NaN", "2.0"]));
}

#[tokio::test]
async fn an_unknown_key_fails_the_import() {
    let table = Table::with("id INT PRIMARY KEY, phone TEXT");
    let text = r#"[{"id":1,"phone":"a","fax":"b"},{"id":2,"telephone":"c"},{"id":3}]"#;
    table
        .import("in.json", text)
        .fails("no column for `fax`, `telephone`")
        .prints("--columns id,phone");
    table
        .import(
            "- --format ndjson --batch-rows 1",
            "{\"id\":1}\n{\"id\":2,\"fax\":3}\n",
        )
        .fails_with_rows("1,\n")
        .prints("no column for `fax`");
    table
        .import("in.json --columns id,phone", text)
        .succeeds_with_rows("1,a\n2,\n3,\n");
}
