//! Imports Parquet files from other tools, whose column types differ from the table's.

use std::fs::File;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, BinaryArray, Date32Array, Float64Array, Int64Array, ListArray, RecordBatch,
    TimestampNanosecondArray, UInt64Array,
};
use arrow::datatypes::Int32Type;
use kalam_link::json;
use parquet::arrow::ArrowWriter;

use crate::import_export_harness::Node;

fn array(array: impl Array + 'static) -> ArrayRef {
    Arc::new(array)
}

fn write(node: &Node, columns: Vec<(&str, ArrayRef)>) {
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let file = File::create(node.path("in.parquet")).unwrap();
    let mut writer = ArrowWriter::try_new(file, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
}

#[tokio::test]
async fn values_are_converted_to_the_column_type_or_rejected() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, at TIMESTAMP, body TEXT, n BIGINT)")
        .await;
    let tags = vec![None::<Vec<Option<i32>>>; 3];
    let bodies: [&[u8]; 3] = [b"one", b"two", b"\xff"];
    let columns = vec![
        ("id", array(Int64Array::from(vec![1, 2, 3]))),
        ("at", array(Date32Array::from(vec![1, 2, 3]))),
        ("body", array(BinaryArray::from_vec(bodies.to_vec()))),
        ("n", array(UInt64Array::from(vec![1, u64::MAX, 3]))),
        (
            "tags",
            array(ListArray::from_iter_primitive::<Int32Type, _, _>(tags)),
        ),
    ];
    write(&node, columns);
    let import = ["import", "in.parquet", "--into", "io.t"];
    let ran = node.run(&[&import[..], &["--columns", "id,at,body,n"]].concat());
    assert_eq!(ran.code, Some(1), "{ran:?}");
    assert!(
        ran.stderr
            .contains("line 2: `n` has a value that cannot be stored without loss"),
        "{ran:?}"
    );
    assert!(ran.stderr.contains("line 3: `body`: "), "{ran:?}");
    assert!(
        ran.stderr.contains("imported 1 row into io.t, 2 rejected"),
        "{ran:?}"
    );
    let found = node.rows("SELECT * FROM io.t").await;
    assert_eq!(json!(found), json!([[1, 86_400_000_000_i64, "one", "1"]]));

    node.rows("ALTER TABLE io.t ADD COLUMN tags TEXT").await;
    let ran = node.run(&import);
    assert!(
        ran.stderr.contains("column `tags`") && ran.stderr.contains("--columns"),
        "{ran:?}"
    );
}

#[tokio::test]
async fn row_whose_number_would_be_rounded_is_rejected() {
    let node = Node::start();
    node.rows(
        "CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, d DOUBLE, f REAL)",
    )
    .await;
    let exact = 1_152_921_504_606_846_976_i64;
    let columns = vec![
        ("id", array(Float64Array::from(vec![1.0, 2.0, 3.0, 4.5]))),
        (
            "d",
            array(Int64Array::from(vec![exact, 9_007_199_254_740_993, 3, 4])),
        ),
        (
            "f",
            array(Int64Array::from(vec![16_777_216, 2, 16_777_217, 4])),
        ),
    ];
    write(&node, columns);
    let ran = node.run(&["import", "in.parquet", "--into", "io.t"]);
    assert_eq!(ran.code, Some(1), "{ran:?}");
    for expected_message in [
        "line 2: `d`: a DOUBLE cannot store 9007199254740993 exactly",
        "line 3: `f`: a REAL cannot store 16777217 exactly",
        "line 4: ",
        "imported 1 row into io.t, 3 rejected",
    ] {
        assert!(ran.stderr.contains(expected_message), "{ran:?}");
    }
    let found = node.rows("SELECT id, CAST(d AS BIGINT), f FROM io.t").await;
    assert_eq!(json!(found), json!([[1, exact.to_string(), 16_777_216.0]]));
}

#[tokio::test]
async fn pandas_timestamps_go_into_date_and_timestamp_columns() {
    let node = Node::start();
    node.rows("CREATE SHARED TABLE t (day DATE PRIMARY KEY, at TIMESTAMP, seen TIMESTAMP)")
        .await;
    let nanoseconds = |count| array(TimestampNanosecondArray::from(vec![count]));
    let columns = vec![
        ("extra", nanoseconds(0)),
        ("day", nanoseconds(86_400_000_000_000)),
        ("at", nanoseconds(1_001)),
        ("seen", array(Int64Array::from(vec![1_750_000_000_000]))),
    ];
    write(&node, columns);
    let import = ["import", "in.parquet", "--into", "t"];
    let ran = node.run(&import);
    assert!(ran.stderr.contains("no column for `extra`"), "{ran:?}");
    let ran = node
        .run(&[&import[..], &["--columns", "day,at,seen"]].concat())
        .ok();
    for expected_message in [
        "at: digits below the microsecond are truncated",
        "seen: milliseconds",
    ] {
        assert!(ran.stderr.contains(expected_message), "{ran:?}");
    }
    let found = node.rows("SELECT * FROM t").await;
    assert_eq!(json!(found), json!([[1, 1, 1_750_000_000_000_000_i64]]));
}

#[tokio::test]
async fn lists_and_array_literals_fill_array_columns() {
    let node = Node::start();
    node.rows("CREATE NAMESPACE io; CREATE SHARED TABLE io.t (id INT PRIMARY KEY, tags TEXT[], d DOUBLE[], at TIMESTAMP[])")
        .await;
    let mut tags = arrow::array::ListBuilder::new(arrow::array::StringBuilder::new());
    tags.append_value([Some("a,b"), None]);
    tags.append_null();
    let numbers = [Some(vec![Some(0.1)]), Some(Vec::new())];
    let numbers = ListArray::from_iter_primitive::<arrow::datatypes::Float64Type, _, _>(numbers);
    let days = [Some(vec![Some(1)]), None];
    let days = ListArray::from_iter_primitive::<arrow::datatypes::Date32Type, _, _>(days);
    let columns = vec![
        ("id", array(Int64Array::from(vec![1, 2]))),
        ("tags", array(tags.finish())),
        ("d", array(numbers)),
        ("at", array(days)),
    ];
    write(&node, columns);
    let csv =
        "id,tags,d,at\n1,\"{\"\"a,b\"\",NULL}\",{0.1},\"{\"\"1970-01-02 00:00:00\"\"}\"\n2,,{},\n";
    std::fs::write(node.path("in.csv"), csv).unwrap();
    for file in ["in.parquet", "in.csv"] {
        let ran = node.run(&["import", file, "--into", "io.t"]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        assert_eq!(
            json!(node.rows("SELECT * FROM io.t ORDER BY id").await),
            json!([
                [1, ["a,b", null], [0.1], [86_400_000_000_i64]],
                [2, null, [], null]
            ]),
        );
        node.rows("TRUNCATE io.t").await;
    }
}
