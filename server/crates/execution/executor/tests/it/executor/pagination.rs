//! Tests of pagination in primary key order: reading by key returns the same rows as the planner.

use std::fmt::Write as _;

use kalam_testkit::short_or_long;
use proptest::prelude::*;
use serde_json::{Value as Json, json};

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, root};

/// Creates conversations with 30 messages each, and then updates and deletes some of the messages.
async fn chat() -> Db {
    let db = Db::open();
    let (root, alice) = (root(), alice());
    db.run(
        &root,
        "CREATE USER TABLE chat (conversation BIGINT, room TEXT, id BIGINT, body TEXT, n INT, \
         PRIMARY KEY (conversation, room, id))",
    )
    .await;
    let mut rows = String::new();
    for number in 0..600 {
        let (conversation, id) = (number % 20, number / 20);
        let separator = if number == 0 { "" } else { ", " };
        write!(
            rows,
            "{separator}({conversation}, 'room{}', {id}, 'text {number}', {})",
            id % 3,
            number % 7
        )
        .unwrap();
    }
    db.run(&alice, &format!("INSERT INTO chat VALUES {rows}"))
        .await;
    db.run(&alice, "UPDATE chat SET body = 'edited' WHERE n = 3")
        .await;
    db.run(&alice, "DELETE FROM chat WHERE n = 5").await;
    let bob = caller("bob", kalam_link_core::Role::User);
    db.run(&bob, "INSERT INTO chat VALUES (1, 'room1', 7, 'mine', 1)")
        .await;
    db
}

/// Runs the query on the table and on a subquery, which forces the planner. Checks that both return the same rows.
async fn read_both_ways(db: &Db, projection: &str, rest: &str, params: &[Json]) -> String {
    let page = format!("SELECT {projection} FROM chat {rest}");
    let planned = format!("SELECT {projection} FROM (SELECT * FROM chat) AS chat {rest}");
    let rows = db.rows_with(&alice(), &page, params).await;
    assert_eq!(
        rows,
        db.rows_with(&alice(), &planned, params).await,
        "{page} {params:?}"
    );
    rows
}

#[tokio::test]
async fn i8_a_page_has_the_last_messages_of_the_caller() {
    let db = chat().await;
    let rest = "WHERE conversation = $1 AND room = 'room1' ORDER BY id DESC LIMIT $2";
    let rows = read_both_ways(&db, "id, body", rest, &[json!("1"), json!(2)]).await;
    assert_eq!(rows, r#"[["28","text 561"],["25","text 501"]]"#);
    let rest = "WHERE conversation = 1 AND room = 'room1' AND id < 25 ORDER BY id DESC LIMIT 2";
    let rows = read_both_ways(&db, "id, body", rest, &[]).await;
    assert_eq!(rows, r#"[["22","text 441"],["19","edited"]]"#);
    for rest in [
        "WHERE conversation = 99 AND room = 'room1' ORDER BY id LIMIT 5",
        "WHERE conversation = 1 ORDER BY room, id LIMIT 0",
        "WHERE conversation = 1 AND room > 'x' ORDER BY room, id LIMIT 5",
        "WHERE conversation = 1 AND room > 'room1' AND room < 'room1' ORDER BY room, id LIMIT 5",
    ] {
        assert_eq!(read_both_ways(&db, "*", rest, &[]).await, "[]", "{rest}");
    }
}

#[tokio::test]
async fn rare_rows_are_found_behind_many_others() {
    let db = chat().await;
    let rest = "WHERE body = 'text 18' ORDER BY conversation DESC, room DESC, id DESC LIMIT 2";
    assert_ne!(read_both_ways(&db, "*", rest, &[]).await, "[]");
    let rest = "WHERE body = 'text 0' ORDER BY conversation DESC, room DESC, id DESC LIMIT 2";
    assert_ne!(read_both_ways(&db, "*", rest, &[]).await, "[]");
}

/// A randomly generated query for one page.
#[derive(Debug)]
struct PageQuery {
    fixed: usize,
    bounds: Vec<(&'static str, i64)>,
    rest: &'static str,
    is_descending: bool,
    limit: u32,
    projection: &'static str,
}

fn page_query() -> impl Strategy<Value = PageQuery> {
    let bound = (
        prop::sample::select(vec!["<", "<=", ">", ">=", "="]),
        -2..32_i64,
    );
    (
        0..3_usize,
        prop::collection::vec(bound, 0..3),
        prop::sample::select(vec![
            "",
            "n = 1",
            "n + 1 > 3",
            "body LIKE '%1%'",
            "id % 2 = 0",
        ]),
        any::<bool>(),
        0..40_u32,
        prop::sample::select(vec![
            "*",
            "id, body",
            "room, n + 1 AS more, id",
            "id, conversation",
        ]),
    )
        .prop_map(
            |(fixed, bounds, rest, is_descending, limit, projection)| PageQuery {
                fixed,
                bounds,
                rest,
                is_descending,
                limit,
                projection,
            },
        )
}

impl PageQuery {
    fn rest(&self) -> String {
        let key = ["conversation", "room", "id"];
        let mut conditions: Vec<String> = ["conversation = 3", "room = 'room2'"][..self.fixed]
            .iter()
            .map(ToString::to_string)
            .collect();
        for (operator, value) in &self.bounds {
            conditions.push(match self.fixed {
                1 => format!("room {operator} 'room{value}'"),
                fixed => format!("{} {operator} {value}", key[fixed]),
            });
        }
        if !self.rest.is_empty() {
            conditions.push(self.rest.to_owned());
        }
        let filter = match conditions.join(" AND ") {
            none if none.is_empty() => none,
            some => format!("WHERE {some}"),
        };
        let direction = if self.is_descending { " DESC" } else { "" };
        let order = key[self.fixed..].join(&format!("{direction}, "));
        format!("{filter} ORDER BY {order}{direction} LIMIT {}", self.limit)
    }
}

#[test]
fn pages_match_the_planner() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let db = runtime.block_on(chat());
    proptest!(ProptestConfig::with_cases(short_or_long(40, 300)), |(question in page_query())| {
        runtime.block_on(read_both_ways(&db, question.projection, &question.rest(), &[]));
    });
}
