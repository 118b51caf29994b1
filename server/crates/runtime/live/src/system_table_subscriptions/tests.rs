use super::*;

const TABLE: LiveSystemTable = LiveSystemTable {
    name: "things",
    columns: &[("id", DataType::BigInt), ("n", DataType::BigInt)],
    key: &["id"],
};

fn rows<const N: usize>(rows: [(i64, i64); N]) -> Vec<Row> {
    let row = |(id, n)| Row(vec![Value::BigInt(id), Value::BigInt(n)]);
    rows.into_iter().map(row).collect()
}

/// Formats the changes as `kind id`, and asserts that their seqs increase from `after`.
fn describe(changes: &[Change], mut after: SeqId) -> Vec<String> {
    let id = |row: &Row| format!("{:?}", row.0[0]);
    changes
        .iter()
        .map(|change| {
            assert!(change.seq > after, "{changes:?}");
            after = change.seq;
            match &change.kind {
                ChangeKind::Insert { new } => format!("insert {}", id(new)),
                ChangeKind::Update { old, new, .. } => {
                    assert_eq!(old.0[0], new.0[0]);
                    format!("update {}", id(new))
                }
                ChangeKind::Delete { old, .. } => format!("delete {}", id(old)),
            }
        })
        .collect()
}

#[test]
fn differences_between_two_polls_become_changes() {
    let table = Table::of(definition(TableNumber(FIRST_NUMBER), &TABLE).unwrap());
    let mut known = PolledTable::default();
    let now = Timestamp::from_unix_ms(1_800_000_000_000);
    let first = known.update(&table, rows([(1, 10), (2, 20), (3, 30)]), now);
    assert_eq!(first.len(), 3);
    let before = known.current.clone();

    assert_eq!(
        known
            .update(&table, rows([(3, 30), (2, 20), (1, 10)]), now)
            .len(),
        0
    );
    // Seqs increase even though the clock has not advanced.
    let changes = known.update(&table, rows([(4, 40), (2, 21), (3, 30)]), now);
    assert_eq!(
        describe(&changes, before.seq),
        ["insert BigInt(4)", "update BigInt(2)", "delete BigInt(1)"]
    );
    assert_eq!(known.current.seq, changes[2].seq);
    let current_rows: Vec<&Row> = known.current.rows.values().collect();
    assert_eq!(
        current_rows,
        rows([(3, 30), (4, 40), (2, 21)]).iter().collect::<Vec<_>>()
    );
    // A reader keeps the rows of its earlier poll.
    assert_eq!(before.rows.len(), 3);
}
