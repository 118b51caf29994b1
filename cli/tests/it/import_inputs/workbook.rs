//! Tests imports of Excel workbooks.

use std::io::{Cursor, Write as _};

use zip::write::SimpleFileOptions;

use super::Table;

const COLUMNS: &str = "id INT PRIMARY KEY, name TEXT, at TIMESTAMP, total DECIMAL(8,2)";
const RELATIONS: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";

/// Builds a workbook with sheets `S1`, `S2`, … from lines of cells separated by `|`. A number after `@` is formatted as
/// a date, and a number after `'` is text.
fn workbook(sheets: &[&str]) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let mut add = |name: &str, xml: &str| {
        archive
            .start_file(name, SimpleFileOptions::default())
            .unwrap();
        archive.write_all(xml.as_bytes()).unwrap();
    };
    let (mut listed, mut related) = (String::new(), String::new());
    for (number, sheet) in (1..).zip(sheets) {
        listed += &format!(r#"<sheet name="S{number}" sheetId="{number}" r:id="r{number}"/>"#);
        related += &format!(
            r#"<Relationship Id="r{number}" Type="{RELATIONS}/worksheet" Target="worksheets/{number}.xml"/>"#
        );
        let row = |line: &str| {
            format!(
                "<row>{}</row>",
                line.split('|').map(cell).collect::<String>()
            )
        };
        let rows: String = sheet.lines().map(row).collect();
        add(
            &format!("xl/worksheets/{number}.xml"),
            &format!("<worksheet><sheetData>{rows}</sheetData></worksheet>"),
        );
    }
    let main = format!(
        r#"<Relationship Id="r" Type="{RELATIONS}/officeDocument" Target="xl/workbook.xml"/>"#
    );
    add(
        "_rels/.rels",
        &format!("<Relationships>{main}</Relationships>"),
    );
    add(
        "xl/_rels/workbook.xml.rels",
        &format!("<Relationships>{related}</Relationships>"),
    );
    add(
        "xl/workbook.xml",
        &format!(r#"<workbook xmlns:r="{RELATIONS}"><sheets>{listed}</sheets></workbook>"#),
    );
    add(
        "xl/styles.xml",
        r#"<styleSheet><cellXfs><xf numFmtId="0"/><xf numFmtId="22"/></cellXfs></styleSheet>"#,
    );
    archive.finish().unwrap().into_inner()
}

fn cell(text: &str) -> String {
    match text.bytes().next() {
        None => "<c/>".to_owned(),
        Some(b'@') => format!(r#"<c s="1"><v>{}</v></c>"#, &text[1..]),
        Some(b'#') => format!(r#"<c t="e"><v>{text}</v></c>"#),
        Some(b'0'..=b'9') => format!("<c><v>{text}</v></c>"),
        Some(_) => {
            let text = text.trim_start_matches('\'');
            format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#)
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn first_or_named_sheet_is_imported_as_excel_displays_it() {
    let table = Table::with(COLUMNS);
    let first = "Sales\n\n|ID|Name|At|Total\n|1|Zoé|@45823.6296296296|0.30000000000000004\n\n|2|42|@45823.99999999999";
    let book = workbook(&[first, "id|name\n3|#N/A\n4", "id|at\n5|45823"]);
    let rows = "1,Zoé,2025-06-15T15:06:40,0.30\n2,42,2025-06-16T00:00:00,\n";
    table
        .import("in.xlsx", &book)
        .succeeds_with_rows(rows)
        .prints("reading `S1`");
    table
        .import("in.xlsx --sheet s2", &book)
        .fails_with_rows("4,,,\n")
        .prints("line 2: `name`: '#N/A'");
    table
        .import("in.xlsx --sheet s2 --null #N/A", &book)
        .succeeds_with_rows("3,,,\n4,,,\n");
    table
        .import("in.xlsx --sheet S3", &book)
        .fails("--time-unit excel");
    table
        .import("in.xlsx --sheet S4", &book)
        .fails("its sheets are `S1`, `S2`, `S3`");
    table
        .import("in.xlsx --create --key id", &book)
        .succeeds_with_rows(&rows.replace("0.30", "0.3"));
}

#[tokio::test]
async fn invalid_or_oversized_workbook_is_rejected() {
    let table = Table::with(COLUMNS);
    let mut book = workbook(&["id\n1"]);
    table.import("in.csv", &book).fails("--format xlsx");
    table
        .import("in.xlsx", "id\n1\n")
        .fails("is not a readable workbook");
    // Corrupt the most significant byte of the first entry's uncompressed size in the zip directory.
    let entry = book
        .windows(4)
        .position(|bytes| bytes == b"PK\x01\x02")
        .unwrap();
    book[entry + 27] = 0x7f;
    table
        .import("in.xlsx", &book)
        .fails("decompresses to more than");
}

#[tokio::test]
async fn a_new_column_of_text_cells_stays_text() {
    let book = workbook(&["id|version\n1|'2.1\n2|'2.10"]);
    Table::with(COLUMNS)
        .import("in.xlsx --create --key id", book)
        .succeeds_with_rows("1,2.1\n2,2.10\n");
}
