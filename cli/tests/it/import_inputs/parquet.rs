//! Parquet's codecs and logical types, and KalamDB's own segments. `samples/parquet/generate.py` writes the samples.

use std::path::PathBuf;
use std::sync::Arc;

use parquet::data_type::{ByteArray, ByteArrayType};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use super::Table;
use super::create_table::assert_columns;

const CREATE: &str = "in.parquet --create --key id";
const EVERY_TYPE: &str = "id BIGINT, t TEXT, j JSON, y BYTES, n DECIMAL(30,4), ts TIMESTAMP, dt DATETIME, d DATE, \
    c TIME, b BOOLEAN, f DOUBLE, g REAL, s SMALLINT, i INT, u UUID, e EMBEDDING(2), unset EMBEDDING(3), PRIMARY KEY (id)";

#[tokio::test]
async fn every_codec_is_read() {
    Table::with("id INT PRIMARY KEY")
        .import(
            CREATE,
            include_bytes!("../../samples/parquet/codecs.parquet"),
        )
        .succeeds_with_rows("1,none,snappy,gzip,brotli,lz4,zstd\n");
}

#[tokio::test]
async fn int96_timestamps_keep_every_year() {
    let table = Table::with("id INT PRIMARY KEY, at TIMESTAMP");
    for arguments in ["in.parquet", CREATE] {
        let outcome = table
            .import(
                arguments,
                include_bytes!("../../samples/parquet/int96.parquet"),
            )
            .succeeds_with_rows("1,9999-12-31T23:59:59.999999\n2,0001-01-01T00:00:00\n3,\n");
        assert!(!outcome.ran.stderr.contains("warning"), "{outcome:?}");
    }
    table
        .import(
            CREATE,
            include_bytes!("../../samples/parquet/int96-nanoseconds.parquet"),
        )
        .succeeds_with_rows("1,1970-01-01T00:00:00.000001Z\n2,1970-01-01T00:00:00.000002Z\n")
        .prints("at: digits below the microsecond are truncated (first on line 2)");
}

#[tokio::test]
async fn logical_types_choose_the_column_types() {
    let file = include_bytes!("../../samples/parquet/logical-types.parquet");
    let table = Table::with("id INT PRIMARY KEY, uuid TEXT, unsigned TEXT, wide DECIMAL(4,2)");
    table
        .import("in.parquet", file)
        .fails("no column for `doc`");
    table
        .import("in.parquet --columns id,uuid,unsigned,wide", file)
        .succeeds_with_rows(
            "1,67e55044-10b1-426f-9247-bb680e5fe0c8,18446744073709551615,12.50\n2,,,\n",
        );
    table.change_to("id INT PRIMARY KEY, uuid BYTES");
    table
        .import("in.parquet --columns id,uuid", file)
        .succeeds_with_rows("1,Z+VQRBCxQm+SR7toDl/gyA==\n2,\n");
    assert_columns(
        table.import(CREATE, file).succeeds_with_rows(
            "1,67e55044-10b1-426f-9247-bb680e5fe0c8,\"{\"\"a\"\":1}\",18446744073709551615,12.500000000000000000,1.5,\
             18:30:00,2024-06-01T10:00:00Z,red,\"[0.5,-1.0]\"\n2,,,,,,,,,\n",
        ),
        "id INT, uuid UUID, doc JSON, unsigned DECIMAL(20,0), wide DECIMAL(38,18), half REAL, clock TIME, \
         zoned DATETIME, category TEXT, vector EMBEDDING(2), PRIMARY KEY (id)",
    );
}

#[tokio::test]
async fn an_enum_is_text() {
    let schema = parse_message_type("message m { required binary id (ENUM); }").unwrap();
    let mut file = Vec::new();
    let mut writer =
        SerializedFileWriter::new(&mut file, Arc::new(schema), Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let values = [ByteArray::from("open")];
    column
        .typed::<ByteArrayType>()
        .write_batch(&values, None, None)
        .unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();
    Table::with("id INT PRIMARY KEY")
        .import(CREATE, file)
        .succeeds_with_rows("open\n");
}

#[tokio::test]
async fn a_list_or_decimal_that_would_change_is_rejected() {
    Table::with("id INT PRIMARY KEY")
        .import(
            CREATE,
            include_bytes!("../../samples/parquet/lossy.parquet"),
        )
        .fails_with_rows("1,\"[1.0,2.0]\",\n")
        .prints("line 2: `vector`")
        .prints("line 3: `vector`")
        .prints("line 4: `wide`");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_segment_imports_with_every_type() {
    let table = Table::with(EVERY_TYPE);
    table.sql(
        "INSERT INTO t (id) VALUES (1);
         INSERT INTO t VALUES (2, '', '{\"a\":1}', X'00ff', -1.5, '9999-12-31 23:59:59.999999', '1969-12-31T23:59:50Z',
           '2026-01-31', '12:30:00', true, 1e300, 0.1, 3, 4, '67e55044-10b1-426f-9247-bb680e5fe0c8', '[0.1,-1]', NULL);
         STORAGE FLUSH ALL",
    );
    let rows = table.rows();
    let segment = copy_segment(&table);
    let content = std::fs::read(table.node.path(&segment)).unwrap();

    let outcome = table.import(&segment, &content).succeeds_with_rows(&rows);
    assert!(!outcome.ran.stderr.contains("warning"), "{outcome:?}");
    let create = format!("{segment} --create --key id");
    assert_columns(
        table.import(&create, &content).succeeds_with_rows(&rows),
        EVERY_TYPE,
    );

    std::fs::remove_file(table.node.path("manifest.json")).unwrap();
    table.import(&segment, &content).fails("no manifest");
    let create = "renamed.parquet --create --key id";
    assert_columns(
        table.import(&format!("{create} --columns id,j,e"), &content),
        "id BIGINT, j TEXT, e EMBEDDING(2), PRIMARY KEY (id)",
    );
}

#[tokio::test]
async fn a_segment_imports_only_its_live_rows() {
    let table = Table::with("id INT PRIMARY KEY");
    table.sql("INSERT INTO t (id) VALUES (1), (2), (3); STORAGE FLUSH ALL");
    let segment = copy_segment(&table);
    let content = std::fs::read(table.node.path(&segment)).unwrap();
    table.import(
        &format!("{segment} --create --key id --columns id,_seq"),
        &content,
    );
    let rows = table.rows();
    let seqs = Vec::from_iter(rows.lines().map(|row| row.split_once(',').unwrap().1));

    let manifest = table.node.path("manifest.json");
    let text = std::fs::read_to_string(&manifest).unwrap();
    std::fs::write(&manifest, text.replace("[]", &format!("[{}]", seqs[0]))).unwrap();
    let increment = format!(r#"{{"{segment}": [{}]}}"#, seqs[2]);
    std::fs::write(table.node.path("dead-seqs-0.json"), increment).unwrap();
    table
        .import(&format!("{segment} --columns id"), &content)
        .succeeds_with_rows("2,\n")
        .prints("deleted rows: 2");
}

/// Copies the table's one segment and its manifest to the working directory, and returns the segment's name.
fn copy_segment(table: &Table) -> String {
    let directory = table.node.path("data/storage/shared/default.t");
    let entries = std::fs::read_dir(directory).unwrap();
    let paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    let name = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    for path in &paths {
        std::fs::copy(path, table.node.path(&name(path))).unwrap();
    }
    let mut names = paths.iter().map(name);
    names.find(|name| name.ends_with(".parquet")).unwrap()
}
