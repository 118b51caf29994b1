//! Tests CSV and TSV delimiters, line endings, encodings and headers.

use std::io::Write as _;

use encoding_rs::{GBK, MACINTOSH, SHIFT_JIS, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};

use super::{INVOICE_COLUMNS, INVOICES, MEMBERS, Table, without_header};

fn with_delimiter(delimiter: &str) -> String {
    INVOICES
        .replace(',', delimiter)
        .replace(&format!("é{delimiter} H"), "é, H")
}

#[tokio::test]
#[ignore = "slow"]
async fn every_layout_gives_the_same_rows() {
    let table = Table::with(INVOICE_COLUMNS);
    let rows = without_header(INVOICES);
    for text in [
        INVOICES.to_owned(),
        with_delimiter(";"),
        with_delimiter("\t"),
        with_delimiter("|"),
        with_delimiter(", "),
        with_delimiter(";")
            .replace('.', ",")
            .replace("2380", "2.380"),
        format!("sep=~\n{}", with_delimiter("~")),
        format!("\u{feff}{}", INVOICES.replace('\n', "\r\n")),
        INVOICES.replace('\n', "\r"),
        INVOICES.replace('\n', ",\n"),
        INVOICES.replace("e\n", "e,\n"),
        INVOICES.replace('\n', "\n\n  \n,,,,,,\n"),
        INVOICES.replace(
            "invoice_id,client,issued_on",
            "Invoice ID , Client,issuedOn",
        ),
        format!("Client\nAll \"open\" invoices; 2025,,\n,,\n{INVOICES}"),
    ] {
        table.import("in.csv", &text).succeeds_with_rows(rows);
        table
            .import("- --format csv", &text)
            .succeeds_with_rows(rows);
    }
    table
        .import("in.csv", format!("Report\n{INVOICES}"))
        .prints("line 2 is the header");
    table
        .import("in.csv --no-header --skip-lines 1", with_delimiter(";"))
        .succeeds_with_rows(rows);
    table.import("in.csv", rows).fails("--no-header");
}

#[tokio::test]
async fn tsv_needs_no_quoting() {
    let table =
        Table::with("id INT PRIMARY KEY, full_name TEXT, born DATE, wakes_at TIME, height DOUBLE");
    table
        .import("in.TSV", MEMBERS)
        .succeeds_with_rows(&without_header(MEMBERS).replace('\t', ","));
    table
        .import("in.tsv", "id\tfull_name\n1\t5\" disk\n")
        .succeeds_with_rows("1,\"5\"\" disk\",,,\n");
}

#[tokio::test]
async fn utf_16_needs_a_byte_order_mark_or_the_option() {
    let table = Table::with(INVOICE_COLUMNS);
    let rows = without_header(INVOICES);
    for name in ["utf-16le", "utf-16be"] {
        let order = if name == "utf-16le" {
            u16::to_le_bytes
        } else {
            u16::to_be_bytes
        };
        let encode = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(order));
        table
            .import(
                "in.csv --encoding gbk",
                encode(&format!("\u{feff}{INVOICES}")),
            )
            .succeeds_with_rows(rows);
        table
            .import(&format!("in.csv --encoding {name}"), encode(INVOICES))
            .succeeds_with_rows(rows);
        table
            .import("in.csv", encode("invoice_id\n1\n"))
            .fails("line 1 is not valid UTF-8")
            .prints("--encoding");
    }
}

#[tokio::test]
async fn utf_32_is_named_as_the_cause() {
    let table = Table::with(INVOICE_COLUMNS);
    for bytes in [b"\xff\xfe\0\0a\0\0\0", b"\0\0\xfe\xff\0\0\0a"] {
        table.import("in.csv", bytes).fails("UTF-32");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn other_encodings_must_be_specified() {
    let table = Table::with("id INT PRIMARY KEY, v TEXT");
    for (encoding, word) in [
        (WINDOWS_1251, "Нижний Новгород"),
        (WINDOWS_1252, "Bäckerei"),
        (WINDOWS_1250, "Wałęsa"),
        (MACINTOSH, "Zoë Müller café"),
        (GBK, "北京市朝阳区"),
        (SHIFT_JIS, "東京タワー"),
    ] {
        let text = format!("id,v\n1,{word}\n");
        let bytes = encoding.encode(&text).0;
        table.import("in.csv", &bytes).fails("--encoding");
        table
            .import(&format!("in.csv --encoding {}", encoding.name()), &bytes)
            .succeeds_with_rows(without_header(&text));
    }
    table
        .import("in.csv --encoding WIN1252", b"id,v\n1,\xe4\n")
        .succeeds_with_rows(without_header("id,v\n1,ä\n"));
    let valid: String = (0..50_000).map(|id| format!("{id},é\n")).collect();
    table
        .import("in.csv", [b"id,v\n", valid.as_bytes(), b"-1,\xff"].concat())
        .fails("line 50002 is not valid UTF-8");
    table
        .import("in.csv --encoding gbk", b"id,v\n1,\xff\n")
        .fails("not valid GBK");
}

#[tokio::test]
#[ignore = "slow"]
async fn compressed_files_are_read_and_a_truncated_one_stores_nothing() {
    let table = Table::with(INVOICE_COLUMNS);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(INVOICES.as_bytes()).unwrap();
    let zstd = zstd::encode_all(INVOICES.as_bytes(), 1).unwrap();
    for (name, bytes) in [("in.csv.gz", gzip.finish().unwrap()), ("in.csv.zst", zstd)] {
        table
            .import(name, &bytes)
            .succeeds_with_rows(without_header(INVOICES));
        table
            .import("- --format csv", &bytes)
            .succeeds_with_rows(without_header(INVOICES));
        table
            .import(name, &bytes[..bytes.len() - 4])
            .fails("cannot read");
    }
    let endless = format!("{INVOICES}{}", "x".repeat(17 << 20));
    table
        .import(
            "in.csv.zst",
            zstd::encode_all(endless.as_bytes(), 1).unwrap(),
        )
        .fails("line 5: the record has more than");
}

#[tokio::test]
#[ignore = "slow"]
async fn skipped_or_shifted_data_is_always_reported() {
    let table = Table::with("id INT PRIMARY KEY, name TEXT, note TEXT");
    table
        .import("in.csv", "id,nmae,note\n1,a,b\n")
        .fails("no column for `nmae`, and the input has no values for `name`")
        .prints("--columns id,note");
    table
        .import("in.csv --columns id,note", "id,nmae,note\n1,a,b\n")
        .succeeds_with_rows("1,,b\n");
    table
        .import("in.csv", ",id\n0,1\n")
        .fails("no column for `column 1 (line 2)`");
    for (header, name) in [("", "`column 1 (line 3)`"), ("_id", "`_id`")] {
        let text = format!("{header},id,name,note\n,1,,\n7,2,,\n");
        table
            .import("in.csv", &text)
            .fails(&format!("no column for {name}"))
            .prints("--columns id,name,note");
        table
            .import("in.csv --columns id,name,note", &text)
            .succeeds_with_rows("1,,\n2,,\n");
    }
    table
        .import("in.csv", "id,name,_seq,\n1,a,7,\n")
        .succeeds_with_rows("1,a,\n")
        .prints("`_seq` is skipped");
    table
        .import("in.csv", "_user,id,name\nann,1,a\n")
        .fails("cannot keep the owners")
        .prints("--columns id,name");
    table
        .import("in.csv --columns id,name", "_user,id,name\nann,1,a\n")
        .succeeds_with_rows("1,a,\n");
    table
        .import(
            "in.csv --no-header --skip-lines 1 --columns note,id",
            "x,y\nb,1\n",
        )
        .succeeds_with_rows("1,,b\n");
    table
        .import("in.csv", "id,name,Name\n1,a,b\n")
        .fails("`name` appears twice");
    table
        .import("in.csv", "id,name,note\n1,Doe, Jo,\n2, b ,\n")
        .fails_with_rows("2, b ,\n")
        .prints("line 2: 4 fields instead of 3");
    table
        .import("in.csv", "id,name,note\n1,Doe, Jo,\n")
        .fails("4 fields instead of 3");
    table
        .import("in.csv --sheet one", "id\n1\n")
        .fails("--sheet does not apply to CSV");
}
