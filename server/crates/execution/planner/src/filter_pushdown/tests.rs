use datafusion::logical_expr::{col, lit};
use datafusion::prelude::random;

use kalam_model::{
    ColumnDef, ColumnId, Namespace, SeqId, SeqRange, TableId, TableKind, TableNumber, TableOptions,
    Timestamp,
};

use super::*;

fn all_of(filters: &[Expr]) -> Vec<Restriction> {
    filters
        .iter()
        .flat_map(|filter| restrictions(filter, &keyed(DataType::BigInt)))
        .collect()
}

fn seq_range(filters: &[Expr]) -> SeqRange {
    Restriction::seqs(&all_of(filters), &keyed(DataType::BigInt))
}

fn check_range(filters: &[Expr], first: u64, last: u64) {
    assert_eq!(
        seq_range(filters),
        SeqRange {
            first: SeqId(first),
            last: SeqId(last)
        },
        "{filters:?}"
    );
}

#[test]
fn bounds_of_seq_narrow_the_range() {
    check_range(&[], 0, u64::MAX);
    check_range(
        &[col("_seq").gt(lit(5_i64)), col("_seq").lt_eq(lit(9_i64))],
        6,
        9,
    );
    check_range(&[lit(5_i64).lt_eq(col("_seq"))], 5, u64::MAX);
    check_range(&[col("_seq").eq(lit(7_i64))], 7, 7);
    check_range(&[col("_seq").between(lit(2_i64), lit(3_i64))], 2, 3);
    check_range(&[col("_seq").gt(lit(-1_i64))], 0, u64::MAX);
    check_range(&[col("id").gt(lit(5_i64))], 0, u64::MAX);
    assert!(seq_range(&[col("_seq").lt(lit(0_i64))]).is_empty());
    assert!(seq_range(&[col("_seq").lt_eq(lit(-1_i64))]).is_empty());
}

fn keyed(data_type: DataType) -> TableDef {
    let columns = [("k", data_type), ("n", DataType::Int)];
    let columns = (1..).zip(columns).map(|(id, (name, data_type))| ColumnDef {
        id: ColumnId(id),
        name: name.into(),
        data_type,
        nullable: false,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Null,
        comment: None,
    });
    TableDef {
        number: TableNumber(1),
        id: TableId::new(Namespace::new("test").unwrap(), "keyed").unwrap(),
        kind: TableKind::Shared,
        columns: columns.collect(),
        primary_key: vec![ColumnId(1), ColumnId(2)],
        options: TableOptions::default(),
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(3),
        comment: None,
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        constraints: Vec::new(),
    }
}

#[test]
fn comparisons_with_literals_restrict_their_columns() {
    let filters = [
        col("k").gt_eq(lit(5_i64)),
        lit(9_i64).gt(col("k")),
        col("n").between(lit(-3), lit(3)),
        col("n").eq(lit(1)).or(col("n").is_null()),
    ];
    let wanted = [
        (0, AllowedValues::AtLeast(Value::BigInt(5))),
        (0, AllowedValues::Below(Value::BigInt(9))),
        (1, AllowedValues::AtLeast(Value::Int(-3))),
        (1, AllowedValues::AtMost(Value::Int(3))),
        (1, AllowedValues::OneOf(vec![Value::Int(1), Value::Null])),
    ];
    assert_eq!(
        all_of(&filters),
        wanted.map(|(column, allowed)| Restriction { column, allowed })
    );
}

#[test]
fn filters_that_exclude_no_range_yield_no_restrictions() {
    for filter in [
        col("n").eq(lit(5)).or(col("k").eq(lit(5_i64))),
        col("k").not_eq(lit(5_i64)),
        col("k").gt(lit(ScalarValue::Int64(None))),
        // The literal has another type, so only DataFusion knows how the values compare.
        col("k").gt(lit(5.5)),
        col("k").not_between(lit(1_i64), lit(2_i64)),
    ] {
        assert_eq!(all_of(std::slice::from_ref(&filter)), [], "{filter}");
    }
    let capitals = col("k").gt(lit("0190163D-8694-739B-AEA5-966C26F8AD90"));
    assert_eq!(restrictions(&capitals, &keyed(DataType::Uuid)), []);
}

#[test]
fn volatile_filters_are_not_pushed_down() {
    assert_eq!(
        placement(&col("a").eq(lit(1))),
        TableProviderFilterPushDown::Exact
    );
    assert_eq!(
        placement(&random().gt(lit(0.5))),
        TableProviderFilterPushDown::Unsupported
    );
}
