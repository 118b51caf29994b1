//! Tests the inference of decimal marks, date orders and time units, and the errors for ambiguous columns.

use super::{Outcome, Table};

/// Imports `values`, separated by `|`, into a column `v`. The outcome lists the rows in the same form.
fn column(
    table: &Table,
    data_type: &str,
    arguments: &str,
    delimiter: char,
    values: &str,
) -> Outcome {
    table.change_to(&format!("id INT PRIMARY KEY, v {data_type}"));
    let rows = values
        .split('|')
        .enumerate()
        .map(|(id, value)| format!("{id}{delimiter}\"{value}\"\n"));
    let text = format!("id{delimiter}v\n{}", rows.collect::<String>());
    let Outcome { ran, rows } = table.import(format!("in.csv {arguments}").trim(), text);
    let values: Vec<&str> = rows
        .lines()
        .map(|row| row.split_once(',').unwrap().1)
        .collect();
    Outcome {
        ran,
        rows: values.join("|"),
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn decimal_mark_is_inferred_or_reported_as_ambiguous() {
    let table = Table::with("id INT PRIMARY KEY, a DOUBLE, b INT");
    table
        .import("in.csv", "id;a;b\n1;0,5;1.234\n")
        .succeeds_with_rows("1,0.5,1234\n")
        .prints("b: numbers with a decimal comma");
    let check = |options, delimiter, values| column(&table, "DOUBLE", options, delimiter, values);
    check("", ';', "1.234|2,5").succeeds_with_rows("1234.0|2.5");
    check("", ',', "1,234|2.5").succeeds_with_rows("1234.0|2.5");
    check("", ',', "1.234").succeeds_with_rows("1.234");
    check("", '\t', "1.234")
        .succeeds_with_rows("1.234")
        .prints("decimal point");
    check("--delimiter ;", ';', "1.234").succeeds_with_rows("1.234");
    check("", ';', "7|1.234")
        .fails("'1.234' on line 3")
        .prints("--decimal comma");
    check("", ',', "1,234").fails("--decimal point");
    check("", ',', "1.234|2,5").fails("--decimal");
    check("", ';', "1.5|2,5").fails("'1.5' on line 2 and '2,5' on line 3");
    check("", ',', "1.5|2,5")
        .fails_with_rows("1.5")
        .prints("--decimal");
    check("--decimal v=comma", ',', "1,234").succeeds_with_rows("1.234");
    check("--decimal w=comma", ',', "1").fails("--decimal names `w`");
    check("", ',', "n/a|1")
        .fails_with_rows("1.0")
        .prints("--null 'n/a'");
    check("--null n/a", ',', "n/a||1").succeeds_with_rows("||1.0");
    column(&table, "INT", "", ',', "1,234").succeeds_with_rows("1234");
    column(&table, "INT", "", ',', "1.000").fails("--decimal");
    column(&table, "INT", "", ',', "3.0|3.5").fails_with_rows("3");
}

#[tokio::test]
#[ignore = "slow"]
async fn date_order_is_inferred_or_reported_as_ambiguous() {
    let table = Table::with("id INT PRIMARY KEY, a DATE, b DATE");
    table
        .import("in.csv", "id,a,b\n1,03/04/2024,13/04/2024\n")
        .succeeds_with_rows("1,2024-04-03,2024-04-13\n")
        .prints("a: dates with the day first");
    let check = |options, values| column(&table, "DATE", options, ',', values);
    check("", "03.04.2024|13.04.2024").succeeds_with_rows("2024-04-03|2024-04-13");
    check("", "3/4/24|4/13/68")
        .succeeds_with_rows("2024-03-04|1968-04-13")
        .prints("1930 to 2029");
    check("", "04/04/2024").succeeds_with_rows("2024-04-04");
    check("", "03/04/2024")
        .fails("'03/04/2024' on line 2")
        .prints("--date-order dmy");
    check("", "24/01/31").fails("--date-order ymd");
    check("", "13/04/2024|04/13/2024").fails("line 2 and '04/13/2024' on line 3");
    check("--date-order mdy", "03/04/2024|13/04/2024").fails_with_rows("2024-03-04");
    check("", "20240131").fails("--date-order ymd");
    check("--date-order ymd", "20240131").succeeds_with_rows("2024-01-31");
}

#[tokio::test]
#[ignore = "slow"]
async fn time_unit_is_inferred_or_reported_as_ambiguous() {
    let table = Table::with("id INT PRIMARY KEY");
    let check = |data_type, options, values| column(&table, data_type, options, ',', values);
    let time = "2025-06-15T15:06:40";
    check("TIMESTAMP", "", "1750000000.0")
        .succeeds_with_rows(time)
        .prints("v: seconds since 1970");
    check("TIMESTAMP", "", "1750000000000")
        .succeeds_with_rows(time)
        .prints("v: milliseconds since 1970");
    check("TIMESTAMP", "", "2024013112").fails("--date-order ymd");
    check("TIMESTAMP", "--date-order ymd", "2024013112").succeeds_with_rows("2024-01-31T12:00:00");
    check("TIMESTAMP", "", "1701011200").succeeds_with_rows("2023-11-26T15:06:40");
    check("TIMESTAMP", "", "1750000000000000").succeeds_with_rows(time);
    check("TIMESTAMP", "", "1750000000000000001")
        .succeeds_with_rows(time)
        .prints("are truncated");
    check("TIMESTAMP", "", "1750000000|1750000000000")
        .fails("line 2 and '1750000000000' on line 3")
        .prints("--time-unit");
    check("TIMESTAMP", "--time-unit us", "1750000000").succeeds_with_rows("1970-01-01T00:29:10");
    check("TIMESTAMP", "--time-unit excel", "45823.6296296296").succeeds_with_rows(time);
    check("TIMESTAMP", "--time-unit s", "1750000000000").fails("does not match");
    check("DATE", "", "86400000|1749945600000").succeeds_with_rows("1970-01-02|2025-06-15");
    check("DATE", "--time-unit days", "20254").succeeds_with_rows("2025-06-15");
    check("TIMESTAMP", "", "86400000")
        .fails("--time-unit seconds")
        .prints("--time-unit milliseconds");
    for values in [
        "20254",
        "-631152000",
        "45823",
        "2025",
        "202506",
        "20254|45823",
    ] {
        check("DATE", "", values).fails("--time-unit excel");
    }
    check("DATE", "", "2025-06-15|2025")
        .fails_with_rows("2025-06-15")
        .prints("--time-unit");
    check("DATE", "--time-unit excel", "45823").succeeds_with_rows("2025-06-15");
    check("TIME", "", "1830|930").fails("18:30");
    check("TIME", "", "66600000000").succeeds_with_rows("18:30:00");
    check("TIME", "--time-unit seconds", "1830").succeeds_with_rows("00:30:30");
}
