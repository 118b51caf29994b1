//! Compares `kalam_sql`'s evaluator with DataFusion on random expressions. The evaluator must return the same values or
//! `NeedsPlanner`. A live query must return the same rows or be rejected.

mod functions;

use std::sync::Arc;

use kalam_link_core::{Role, UserId, Value, append_cell};
use kalam_model::{Caller, Namespace, SeqId, TableDef, TableId, Timestamp};
use kalam_sql::{ColumnScope, EvalContext, IdSource, LiveQuery, RowValues, ScanBudget};
use kalam_testkit::by_form;
use serde_json::{Value as Json, json};

use crate::support::database::{Db, caller};

const COLUMNS: &str = "id INT PRIMARY KEY, b BOOLEAN, s SMALLINT, i INT, l BIGINT, f REAL, d DOUBLE, \
                       n DECIMAL(12,3), x TEXT, y TEXT, ts TIMESTAMP, da DATE, u UUID, dt DATETIME, ti TIME, j JSON, \
                       r BYTES";

/// Constructs that may short-circuit, leaving an operand unevaluated.
const MAY_SKIP: [&str; 7] = ["CASE", "AND", "OR", "NULL", "nullif", "coalesce", " IN "];

struct NoIds;

impl IdSource for NoIds {
    fn snowflake(&self, _: Timestamp) -> i64 {
        0
    }
    fn uuid_v7(&self, _: Timestamp) -> [u8; 16] {
        [0; 16]
    }
    fn random_uuid(&self) -> [u8; 16] {
        [0; 16]
    }
    fn ulid(&self, _: Timestamp) -> String {
        String::new()
    }
}

/// A small pseudo-random number generator, so that a seed identifies a test case.
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33).unwrap() % end
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.below(from.len())]
    }
}

/// The type of expression to generate.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Bool,
    Number,
    Text,
    Time,
    Day,
    Clock,
    Id,
    Bytes,
}

const KINDS: [Kind; 8] = [
    Kind::Bool,
    Kind::Number,
    Kind::Text,
    Kind::Time,
    Kind::Day,
    Kind::Clock,
    Kind::Id,
    Kind::Bytes,
];

fn expression(rng: &mut SeededRng, kind: Kind, depth: usize) -> String {
    if depth == 0 || rng.below(5) == 0 {
        return leaf(rng, kind);
    }
    let depth = depth - 1;
    if rng.below(8) == 0 {
        let (condition, a, b) = (
            expression(rng, Kind::Bool, depth),
            expression(rng, kind, depth),
            expression(rng, kind, depth),
        );
        return match rng.below(4) {
            0 => format!("CASE WHEN {condition} THEN {a} ELSE {b} END"),
            1 => format!("CASE WHEN {condition} THEN {a} END"),
            2 => format!("coalesce({a}, {b})"),
            _ => format!("nullif({a}, {b})"),
        };
    }
    match kind {
        Kind::Bool => condition(rng, depth),
        Kind::Number => {
            let (a, b) = (
                expression(rng, Kind::Number, depth),
                expression(rng, Kind::Number, depth),
            );
            match rng.below(8) {
                0 => format!("-({a})"),
                1 => format!("abs({a})"),
                2 => format!("length({})", expression(rng, Kind::Text, depth)),
                3 => format!(
                    "CAST({a} AS {})",
                    rng.pick(&["BIGINT", "DOUBLE", "INT", "SMALLINT", "DECIMAL(20,4)"])
                ),
                _ => format!("({a} {} {b})", rng.pick(&["+", "-", "*", "/", "%"])),
            }
        }
        Kind::Text => {
            let (a, b) = (
                expression(rng, Kind::Text, depth),
                expression(rng, Kind::Text, depth),
            );
            match rng.below(5) {
                0 => format!("lower({a})"),
                1 => format!("upper({a})"),
                2 => format!("concat({a}, {b})"),
                3 => format!(
                    "CAST({} AS TEXT)",
                    rng.pick(&["i", "l", "b", "s", "da", "n", "5"])
                ),
                _ => format!("({a} || {b})"),
            }
        }
        Kind::Time | Kind::Day | Kind::Clock | Kind::Id | Kind::Bytes => leaf(rng, kind),
    }
}

fn condition(rng: &mut SeededRng, depth: usize) -> String {
    let kind = KINDS[rng.below(KINDS.len())];
    let operand = |rng: &mut SeededRng| expression(rng, kind, depth);
    let (a, b, c) = (operand(rng), operand(rng), operand(rng));
    match rng.below(11) {
        0 => format!("({a} IS {}NULL)", rng.pick(&["", "NOT "])),
        1 => format!("({a} {}IN ({b}, {c}))", rng.pick(&["", "NOT "])),
        2 => format!("({a} {}BETWEEN {b} AND {c})", rng.pick(&["", "NOT "])),
        3 => {
            let text = expression(rng, Kind::Text, depth);
            let pattern = rng.pick(&[
                "'%a%'", "'_b'", "''", "'é%'", "'A%'", "'100\\%'", "NULL", "'%%'",
            ]);
            format!(
                "({text} {} {pattern})",
                rng.pick(&["LIKE", "NOT LIKE", "ILIKE"])
            )
        }
        4 => format!("(NOT {})", expression(rng, Kind::Bool, depth)),
        5 | 6 => {
            let (p, q) = (
                expression(rng, Kind::Bool, depth),
                expression(rng, Kind::Bool, depth),
            );
            format!("({p} {} {q})", rng.pick(&["AND", "OR"]))
        }
        7 => format!("({a} IS {}DISTINCT FROM {b})", rng.pick(&["", "NOT "])),
        8 => format!(
            "({} IS {})",
            expression(rng, Kind::Bool, depth),
            rng.pick(&["TRUE", "NOT FALSE", "UNKNOWN"])
        ),
        _ => format!("({a} {} {b})", rng.pick(&["=", "<>", "<", "<=", ">", ">="])),
    }
}

fn leaf(rng: &mut SeededRng, kind: Kind) -> String {
    rng.pick(match kind {
        Kind::Bool => &[
            "b",
            "true",
            "false",
            "NULL",
            "b",
            "(da < ts)",
            "(dt >= da)",
            "(u > y)",
            "(r = y)",
        ],
        Kind::Number => &[
            "s",
            "i",
            "l",
            "f",
            "d",
            "n",
            "id",
            "0",
            "1",
            "-1",
            "7",
            "2147483647",
            "9223372036854775807",
            "1.5",
            "0.001",
            "-2.25",
            "NULL",
            "100000",
        ],
        Kind::Text => &[
            "x",
            "y",
            "''",
            "'a'",
            "'é'",
            "'AB'",
            "'100%'",
            "NULL",
            "'ß'",
            "'10'",
            "j",
            "(j->>'a')",
            "(j->'a')",
            "(j->1)",
        ],
        Kind::Time => &[
            "ts",
            "'2025-01-02T03:04:05'",
            "TIMESTAMP '1969-12-31 23:59:59'",
            "(ts - INTERVAL '1 month 3 days')",
            "(INTERVAL '36 hours' + ts)",
            "dt",
            "NULL",
        ],
        Kind::Day => &["da", "'2025-01-02'", "DATE '1970-01-01'", "da"],
        Kind::Clock => &["ti", "'03:04:05'", "TIME '23:59:59.999999'", "ti", "NULL"],
        Kind::Id => &[
            "u",
            "'0190163d-8694-739b-aea5-966c26f8ad90'",
            "'0190163D8694739BAEA5966C26F8AD90'",
            "u",
            "NULL",
        ],
        Kind::Bytes => &["r", "X'00ff'", "'a'", "r", "NULL"],
    })
    .to_owned()
}

fn rows() -> Vec<Vec<Value>> {
    let pools: [&[Value]; 16] = [
        &[Value::Boolean(true), Value::Boolean(false)],
        &[
            Value::SmallInt(0),
            Value::SmallInt(-1),
            Value::SmallInt(i16::MAX),
            Value::SmallInt(7),
        ],
        &[
            Value::Int(0),
            Value::Int(1),
            Value::Int(i32::MIN),
            Value::Int(i32::MAX),
        ],
        &[
            Value::BigInt(0),
            Value::BigInt(7),
            Value::BigInt(i64::MIN),
            Value::BigInt(i64::MAX),
        ],
        &[
            Value::Float(0.0),
            Value::Float(1.5),
            Value::Float(f32::NAN),
            Value::Float(-3.25),
        ],
        &[
            Value::Double(0.0),
            Value::Double(0.1),
            Value::Double(f64::NAN),
            Value::Double(f64::INFINITY),
            Value::Double(-2.5),
        ],
        &[
            decimal("0.000"),
            decimal("1.500"),
            decimal("-999999999.999"),
            decimal("7.000"),
        ],
        &[
            text(""),
            text("a"),
            text("AB"),
            text("é"),
            text("ÉTÉ"),
            text("100%"),
            text("😀b"),
            text("ab"),
        ],
        &[text(""), text("b"), text("a"), text("ß"), text("10")],
        &[
            Value::Timestamp(0),
            Value::Timestamp(1_735_787_045_000_000),
            Value::Timestamp(-1),
        ],
        &[Value::Date(0), Value::Date(20_090), Value::Date(-719_162)],
        &[
            Value::Uuid([0; 16]),
            Value::Uuid(*b"\x01\x90\x16\x3d\x86\x94\x73\x9b\xae\xa5\x96\x6c\x26\xf8\xad\x90"),
        ],
        &[
            Value::DateTime(0),
            Value::DateTime(1_735_787_045_000_000),
            Value::DateTime(-1),
        ],
        &[
            Value::Time(0),
            Value::Time(11_045_000_000),
            Value::Time(86_399_999_999),
        ],
        &[json_text("{\"a\":1}"), json_text("\"a\""), json_text("5")],
        &[
            Value::Bytes(vec![0, 255]),
            Value::Bytes(Vec::new()),
            Value::Bytes(b"a".to_vec()),
        ],
    ];
    let mut rng = SeededRng(0x9E37_79B9_7F4A_7C15);
    let row = |id: i32| {
        let cells = pools.iter().map(|pool| {
            if rng.below(6) == 0 {
                Value::Null
            } else {
                pool[rng.below(pool.len())].clone()
            }
        });
        [Value::Int(id)].into_iter().chain(cells).collect()
    };
    (1..=40).map(row).collect()
}

fn decimal(text: &str) -> Value {
    Value::Decimal(text.parse().unwrap())
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn json_text(text: &str) -> Value {
    Value::Json(text.to_owned())
}

fn cell(value: &Value) -> Json {
    let mut json = Vec::new();
    append_cell(value, &mut json);
    serde_json::from_slice(&json).unwrap()
}

/// Returns the evaluator's result for each row, or `None` if the expression needs the planner.
fn evaluated(
    sql: &str,
    table: &TableDef,
    rows: &[Vec<Value>],
) -> Option<Result<Vec<Json>, String>> {
    let ast = kalam_sql::parse_expr(sql).unwrap_or_else(|error| panic!("{sql}: {error}"));
    let expr = match kalam_sql::compile(&ast, &ColumnScope::Table { table, alias: None }) {
        Ok(expr) => expr,
        Err(kalam_sql::Error::NeedsPlanner(_)) => return None,
        Err(error) => return Some(Err(error.to_string())),
    };
    let user = UserId::new("root").unwrap();
    let context = EvalContext {
        routine_results: None,
        now: Timestamp(0),
        user: &user,
        params: &[],
        rounded: None,
        ids: &NoIds,
        budget: ScanBudget::new(ScanBudget::LARGE),
    };
    let values = rows.iter().map(|row| {
        expr.eval_output(&RowValues::new(row, SeqId(1)), &context)
            .map(|value| cell(&value))
    });
    Some(
        values
            .collect::<Result<_, _>>()
            .map_err(|error| error.to_string()),
    )
}

/// A populated table for DataFusion to read, and the same rows as values for the evaluator.
struct Fixture {
    db: Db,
    root: Caller,
    table: Arc<TableDef>,
    rows: Vec<Vec<Value>>,
}

async fn fixture() -> Fixture {
    let db = Db::planning();
    let root = caller("root", Role::System);
    db.run(
        &root,
        &format!("CREATE NAMESPACE p; CREATE SHARED TABLE p.t ({COLUMNS})"),
    )
    .await;
    let rows = rows();
    let placeholders = (1..=rows[0].len())
        .map(|n| format!("${n}"))
        .collect::<Vec<_>>()
        .join(", ");
    for row in &rows {
        let params = row.iter().map(cell).collect::<Vec<_>>();
        db.rows_with(
            &root,
            &format!("INSERT INTO p.t VALUES ({placeholders})"),
            &params,
        )
        .await;
    }
    let id = TableId::new(Namespace::new("p").unwrap(), "t").unwrap();
    let table = db.engine.catalog().table(&id).unwrap().def.clone();
    Fixture {
        db,
        root,
        table,
        rows,
    }
}

fn assert_no_mismatches(mismatches: &[String]) {
    assert!(
        mismatches.is_empty(),
        "{} mismatches:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn expressions_match_datafusion_or_need_the_planner() {
    let Fixture {
        db,
        root,
        table,
        rows,
    } = fixture().await;
    let cases = by_form(100_u64, 400, 40_000);
    let (mut simple, mut mismatches) = (0, Vec::new());
    for seed in 1..=cases {
        let mut rng = SeededRng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let kind = KINDS[rng.below(KINDS.len()).min(2)];
        let sql = expression(&mut rng, kind, 3);
        let Some(own) = evaluated(&sql, &table, &rows) else {
            continue;
        };
        simple += 1;
        let planned = db
            .try_run(
                &root,
                &format!("SELECT id, {sql} AS v FROM p.t WHERE _seq > 0 ORDER BY id"),
                &[],
            )
            .await;
        match (own, planned) {
            (Ok(own), Ok(reply)) => {
                let planned: Vec<(i32, Json)> = serde_json::from_str(&reply.rows).unwrap();
                for ((row, own), (_, planned)) in rows.iter().zip(&own).zip(&planned) {
                    // DataFusion simplifies some IN lists to false where the result is NULL. A filter treats both the
                    // same.
                    let as_filter = sql.contains(" IN ") && own.is_null() && *planned == false;
                    if own != planned && !as_filter {
                        mismatches.push(format!(
                            "{sql}\n  own {own}, DataFusion {planned} for {row:?}"
                        ));
                        break;
                    }
                }
            }
            // One evaluator may hit an error in an operand that the other skips: in a branch that is not taken, or next
            // to a NULL that decides the result.
            (Err(_), _) | (_, Err(_)) if MAY_SKIP.iter().any(|word| sql.contains(word)) => {}
            (Err(_), Err(_)) => {}
            (Ok(_), Err(error)) => {
                mismatches.push(format!("{sql}\n  own works, DataFusion: {}", error.message))
            }
            (Err(own), Ok(_)) => mismatches.push(format!("{sql}\n  DataFusion works, own: {own}")),
        }
    }
    println!("{simple} of {cases} expressions were simple");
    assert!(
        simple * 3 > cases,
        "only {simple} of {cases} expressions were simple"
    );
    assert_no_mismatches(&mismatches);
}

/// Returns the ids of the rows that match a live query, in the query's order.
fn subscribed(query: &LiveQuery, rows: &[Vec<Value>]) -> Result<Vec<Json>, String> {
    let mut found = Vec::new();
    for row in rows {
        let matches = query
            .predicate
            .as_ref()
            .map_or(Ok(true), |predicate| predicate.matches(row, SeqId(1)));
        if matches.map_err(|error| error.to_string())? {
            found.push(row.as_slice());
        }
    }
    found.sort_by(|a, b| query.compare((*a, SeqId(1)), (*b, SeqId(1))));
    Ok(found.into_iter().map(|row| cell(&row[0])).collect())
}

/// Returns a random ORDER BY list. It ends with the primary key, which makes the order total.
fn order(rng: &mut SeededRng) -> String {
    let mut terms = String::new();
    for _ in 0..rng.below(3) {
        let column = rng.pick(&[
            "b", "s", "i", "l", "f", "d", "n", "x", "y", "ts", "da", "u", "dt", "ti", "j", "r",
        ]);
        let direction = rng.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
        terms.push_str(&format!("{column}{direction}, "));
    }
    format!("{terms}id")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn live_queries_match_datafusion_or_are_rejected() {
    let Fixture {
        db,
        root,
        table,
        rows,
    } = fixture().await;
    let cases = by_form(150_u64, 2_000, 200_000);
    let (mut accepted, mut mismatches) = (0, Vec::new());
    for seed in 1..=cases {
        let mut rng = SeededRng(seed.wrapping_mul(0xD1B5_4A32_D192_ED03) | 1);
        let filter = expression(&mut rng, Kind::Bool, 3);
        let order = order(&mut rng);
        let live = format!("SELECT * FROM p.t WHERE {filter} ORDER BY {order}");
        let bound = kalam_sql::LiveSelect::parse(&live, kalam_sql::PublicSchema::Literal)
            .and_then(|parsed| parsed.row_by_row()?.bind(&table, &[], &root.user));
        let Ok(query) = bound else { continue };
        accepted += 1;
        let select = format!("SELECT id FROM p.t WHERE ({filter}) AND _seq > 0 ORDER BY {order}");
        match (
            subscribed(&query, &rows),
            db.try_run(&root, &select, &[]).await,
        ) {
            (Ok(own), Ok(reply)) => {
                let planned: Vec<(Json,)> = serde_json::from_str(&reply.rows).unwrap();
                let planned: Vec<Json> = planned.into_iter().map(|(id,)| id).collect();
                if own != planned {
                    mismatches.push(format!("{live}\n  own {own:?}\n  DataFusion {planned:?}"));
                }
            }
            // As above, one evaluator may skip a failing operand. An error closes the live query, so it never shows
            // wrong rows.
            (Err(_), _) | (_, Err(_)) if MAY_SKIP.iter().any(|word| filter.contains(word)) => {}
            // DataFusion removes a cast from a column and converts the constant to the column's type instead.
            (Err(_), Ok(_)) if filter.contains("CAST") => {}
            (Err(_), Err(_)) => {}
            (Ok(_), Err(error)) => {
                mismatches.push(format!(
                    "{live}\n  own works, DataFusion: {}",
                    error.message
                ));
            }
            (Err(own), Ok(_)) => {
                mismatches.push(format!("{live}\n  DataFusion works, own: {own}"));
            }
        }
    }
    println!("{accepted} of {cases} filters were accepted");
    assert!(
        accepted * 3 > cases,
        "only {accepted} of {cases} filters were accepted"
    );
    assert_no_mismatches(&mismatches);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parameter_means_the_same_to_a_live_query_and_to_datafusion() {
    let Fixture {
        db,
        root,
        table,
        rows,
    } = fixture().await;
    for (filter, params) in [
        ("CAST(d AS REAL) = $1", vec![json!(0.1)]),
        ("f IN ($1, $2)", vec![json!(1.5), json!("NaN")]),
        ("s * $1 > 100000", vec![json!(1000)]),
        ("u LIKE $1", vec![json!("0190%")]),
        ("j LIKE $1", vec![json!("%a%")]),
        ("j = $1", vec![json!(5)]),
        ("j = $1", vec![json!({"a": 1})]),
        ("ti > $1 OR r = $2", vec![json!("00:00:01"), json!("AP8=")]),
        // One parameter that is used with columns of different types.
        ("i > $1 OR l > $1", vec![json!(5)]),
        ("dt > $1 OR ts > $1", vec![json!("1970-01-02")]),
        ("lower(x) LIKE $1 OR x = $1", vec![json!("a%")]),
    ] {
        let live = format!("SELECT * FROM p.t WHERE {filter} ORDER BY id");
        let query = kalam_sql::LiveSelect::parse(&live, kalam_sql::PublicSchema::Literal)
            .and_then(|parsed| parsed.row_by_row()?.bind(&table, &params, &root.user))
            .unwrap_or_else(|error| panic!("{live}: {error}"));
        let own = subscribed(&query, &rows).unwrap_or_else(|error| panic!("{live}: {error}"));
        let select = format!("SELECT id FROM p.t WHERE ({filter}) AND _seq > 0 ORDER BY id");
        let planned = db.rows_with(&root, &select, &params).await;
        let planned: Vec<(Json,)> = serde_json::from_str(&planned).unwrap();
        let planned: Vec<Json> = planned.into_iter().map(|(id,)| id).collect();
        assert_eq!(own, planned, "{filter} {params:?}");
        assert!(!own.is_empty(), "{filter} {params:?}");
    }
}
