//! Tests that the planner reads, compares and returns every column type.

use kalam_link_core::{ErrorCode, Role};
use serde_json::json;

use crate::support::database::{Db, caller};

const UUID: &str = "0190163d-8694-739b-aea5-966c26f8ad90";

async fn table_with_every_type() -> Db {
    let db = Db::planning();
    let root = caller("root", Role::System);
    db.run(&root, "CREATE NAMESPACE t").await;
    db.run(
        &root,
        "CREATE SHARED TABLE t.all (id INT PRIMARY KEY, b BOOLEAN, s SMALLINT, l BIGINT, f REAL, d DOUBLE, \
         n DECIMAL(12,3), x TEXT, ts TIMESTAMP, dt DATETIME, da DATE, ti TIME, j JSON, by BYTES, u UUID, e EMBEDDING(2))",
    )
    .await;
    db.run(
        &root,
        &format!(
            "INSERT INTO t.all VALUES (1, true, -3, 9007199254740993, 0.5, 1.25, 12.345, 'héllo', \
             '2025-01-02T03:04:05.000006', '2025-01-02T03:04:05Z', '2025-01-02', '03:04:05', '{{\"a\":1}}', X'00ff', \
             '{}', '[0.5, -1]')",
            UUID.to_uppercase()
        ),
    )
    .await;
    db.run(&root, "INSERT INTO t.all (id) VALUES (2)").await;
    db
}

#[tokio::test]
async fn every_type_keeps_its_name_and_format() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    let reply = db
        .try_run(&root, "SELECT * FROM t.all ORDER BY id", &[])
        .await
        .unwrap();
    let types = serde_json::to_string(&reply.types).unwrap();
    assert_eq!(
        types,
        r#"["Int","Boolean","SmallInt","BigInt","Float","Double",{"Decimal":{"precision":12,"scale":3}},"Text","Timestamp","DateTime","Date","Time","Json","Bytes","Uuid",{"Embedding":2}]"#
    );
    assert_eq!(
        reply.rows,
        format!(
            r#"[[1,true,-3,"9007199254740993",0.5,1.25,"12.345","héllo",1735787045000006,1735787045000000,20090,11045000000,"{{\"a\":1}}",[0,255],"{UUID}",[0.5,-1.0]],[2,null,null,null,null,null,null,null,null,null,null,null,null,null,null,null]]"#
        )
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn literals_of_every_type_compare() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    let upper = UUID.to_uppercase();
    let plain = UUID.replace('-', "");
    for filter in [
        "b = true",
        "b",
        "s = -3",
        "l = 9007199254740993",
        "l > 9007199254740992",
        "f = 0.5",
        "d >= 1.25",
        "n = 12.345",
        "x = 'héllo'",
        "length(x) = 5",
        "ts = '2025-01-02T03:04:05.000006'",
        "ts > '2025-01-02'",
        "ts = TIMESTAMP '2025-01-02 03:04:05.000006'",
        "ts > now() - INTERVAL '100 years'",
        "dt = '2025-01-02T03:04:05Z'",
        "dt < now()",
        "da = '2025-01-02'",
        "da = DATE '2025-01-02'",
        "ti = '03:04:05'",
        "j = '{\"a\":1}'",
        "by = X'00ff'",
        "e = '[0.5, -1]'",
        "date_part('year', ts) = 2025",
        &format!("u = '{upper}'"),
        &format!("u = '{plain}'"),
        &format!("u IN ('{upper}')"),
        &format!("u = CAST('{upper}' AS UUID)"),
        &format!("CAST(upper(u) AS UUID) = '{upper}'"),
    ] {
        let sql = format!("SELECT max(id) FROM t.all WHERE {filter}");
        assert_eq!(db.rows(&root, &sql).await, "[[1]]", "{filter}");
    }
    let error = db
        .error(&root, "SELECT max(id) FROM t.all WHERE u = 'nonsense'")
        .await;
    assert_eq!(
        (error.code, error.message.as_str()),
        (
            ErrorCode::SqlExecutionError,
            "'nonsense' is not a valid UUID"
        )
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn parameters_of_every_type_compare() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    for (column, param) in [
        ("b", json!(true)),
        ("s", json!(-3)),
        ("l", json!("9007199254740993")),
        ("f", json!(0.5)),
        ("d", json!(1.25)),
        ("n", json!("12.345")),
        ("x", json!("héllo")),
        ("ts", json!(1_735_787_045_000_006_i64)),
        ("ts", json!("2025-01-02T03:04:05.000006")),
        ("dt", json!("2025-01-02T03:04:05Z")),
        ("da", json!(20_090)),
        ("ti", json!("03:04:05")),
        ("by", json!([0, 255])),
        ("u", json!(UUID.to_uppercase())),
        ("e", json!([0.5, -1.0])),
    ] {
        let sql = format!("SELECT max(id) FROM t.all WHERE {column} = $1");
        assert_eq!(
            db.rows_with(&root, &sql, std::slice::from_ref(&param))
                .await,
            "[[1]]",
            "{column} = {param}"
        );
    }
}

#[tokio::test]
async fn expressions_have_wire_types() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    let sql = "SELECT NULL, 1, 1.5, 'a' || 'b', INTERVAL '1 day', make_array(1, 2), named_struct('k', 1), \
               arrow_cast(1, 'UInt32'), 'NaN'::DOUBLE, count(*), SNOWFLAKE_ID() > 0, length(UUID_V7()), length(ULID()), \
               CURRENT_USER() FROM t.all";
    let reply = db.try_run(&root, sql, &[]).await.unwrap();
    assert_eq!(
        reply.rows,
        r#"[[null,"1","1.5","ab","P1D",["1","2"],{"k":"1"},"1","NaN","2",true,36,26,"root"]]"#
    );
    let types = serde_json::to_string(&reply.types).unwrap();
    assert_eq!(
        types,
        r#"["Text","BigInt",{"Decimal":{"precision":2,"scale":1}},"Text","Text","Json","Json","BigInt","Double","BigInt","Boolean","Int","Int","Text"]"#
    );
    assert_eq!(reply.names[9], "count(*)");
}

/// Nanosecond timestamps end in the year 2262, but many tables use `9999-12-31` to mean "never expires".
#[tokio::test]
async fn times_are_compared_beyond_the_year_2262() {
    let db = Db::planning();
    let root = caller("root", Role::System);
    db.run(
        &root,
        "CREATE NAMESPACE c; CREATE SHARED TABLE c.t (id INT PRIMARY KEY, until TIMESTAMP, at DATETIME, day DATE);
         INSERT INTO c.t VALUES (1, '9999-12-31', '9999-12-31', '2026-01-01'), (2, '2026-01-05', '2026-01-05', '2026-01-01')",
    )
    .await;
    for (filter, ids) in [
        ("until > day", "[[1],[2]]"),
        ("day < at", "[[1],[2]]"),
        ("until <= DATE '9999-12-31'", "[[1],[2]]"),
        ("until < '9999-12-31'", "[[2]]"),
        ("at >= '9999-12-31'", "[[1]]"),
        ("until BETWEEN day AND '2026-01-06'", "[[2]]"),
        ("day BETWEEN '2025-12-31' AND until", "[[1],[2]]"),
        ("until IN (DATE '9999-12-31', day)", "[[1]]"),
        ("until IN ('9999-12-31', '2026-01-05')", "[[1],[2]]"),
        ("day IN ('2026-01-05', until)", "[]"),
    ] {
        let sql = format!("SELECT id FROM c.t WHERE {filter} AND abs(id) > 0 ORDER BY id");
        assert_eq!(db.rows(&root, &sql).await, ids, "{filter}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn scalar_subqueries_return_every_type() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    for column in [
        "b", "s", "l", "f", "d", "n", "x", "ts", "dt", "da", "ti", "j", "by", "u", "e",
    ] {
        let plain = format!("SELECT {column} FROM t.all ORDER BY id");
        let plain = db.try_run(&root, &plain, &[]).await.unwrap();
        for end in ["", "LIMIT 1", "ORDER BY i.id LIMIT 1"] {
            let sql = format!(
                "SELECT (SELECT {column} FROM t.all i WHERE i.id = o.id {end}) FROM t.all o ORDER BY id"
            );
            let value = db.try_run(&root, &sql, &[]).await;
            let value = value.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
            assert_eq!(
                (value.rows, value.types),
                (plain.rows.clone(), plain.types.clone()),
                "{sql}"
            );
        }
    }
    let least = "SELECT (SELECT d FROM (SELECT 1 AS k, CAST('-Infinity' AS DOUBLE) AS d) i WHERE i.k = o.id) FROM t.all o ORDER BY id";
    assert_eq!(db.rows(&root, least).await, r#"[["-Infinity"],[null]]"#);
    let uuid = UUID.to_uppercase();
    let sql = format!(
        "SELECT id FROM t.all o WHERE (SELECT u FROM t.all i WHERE i.id = o.id) = '{uuid}'"
    );
    assert_eq!(db.rows(&root, &sql).await, "[[1]]");
}

#[tokio::test]
async fn casts_to_json_and_uuid_validate_their_input() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    for data_type in ["JSON", "UUID"] {
        let sql = format!("SELECT count(CAST(x AS {data_type})) FROM t.all");
        let error = db.error(&root, &sql).await;
        let expected = format!("'héllo' is not a valid {data_type}");
        assert_eq!(
            (error.code, error.message),
            (ErrorCode::SqlExecutionError, expected)
        );
    }
    let sql = "SELECT TRY_CAST(x AS JSON), TRY_CAST(x AS UUID), TRY_CAST(upper(u) AS UUID), CAST(l AS JSON), \
               CAST('[1]' AS JSON) FROM t.all ORDER BY id";
    assert_eq!(
        db.rows(&root, sql).await,
        format!(r#"[[null,null,"{UUID}","9007199254740993","[1]"],[null,null,null,null,"[1]"]]"#)
    );
}

#[tokio::test]
async fn queries_cannot_write_invalid_json() {
    let db = table_with_every_type().await;
    let root = caller("root", Role::System);
    for sql in [
        "INSERT INTO t.all (id, j) SELECT 3, CAST(x AS JSON) FROM t.all WHERE id = 1",
        "INSERT INTO t.all (id, j) SELECT id + 2, lag(j, 1, 'nope') OVER (ORDER BY id) FROM t.all",
        "UPDATE t.all SET j = CAST(substr(x, 2) AS JSON) WHERE id = 1",
    ] {
        let error = db.error(&root, sql).await;
        assert_eq!(error.code, ErrorCode::SqlExecutionError, "{sql}: {error:?}");
    }
    db.run(
        &root,
        "INSERT INTO t.all (id, j) SELECT id + 2, lag(j, 1, '[]') OVER (ORDER BY id) FROM t.all",
    )
    .await;
    assert_eq!(
        db.rows(&root, "SELECT j FROM t.all WHERE id > 2 ORDER BY id")
            .await,
        r#"[["[]"],["{\"a\":1}"]]"#
    );
}
