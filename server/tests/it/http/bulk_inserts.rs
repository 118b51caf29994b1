//! A bulk insert whose rows are encoded directly behaves like one that takes the path of single rows.

use arrow::array::{Float64Array, Int64Array, StringArray};
use kalam_testkit::short_or_long;
use serde_json::{Value, json};

use super::arrow_input::{array, rows, send, start, stream};
use crate::text_generator::SeededRng;
use crate::ws::test_client::Client;

const COLUMNS: &str =
    "name VARCHAR(3), id INT NOT NULL, value DOUBLE, price DECIMAL(4, 1), note TEXT DEFAULT 'none'";

/// The live queries of each table, which count and filter. `{}` is the table.
const QUERIES: [&str; 4] = [
    "SELECT id, value FROM {} WHERE value > 90",
    "SELECT * FROM {} WHERE name = 'b'",
    "SELECT id, price * 2 AS twice FROM {} WHERE id % 7 = 0 OR name IS NULL",
    "SELECT count(*) AS n FROM {}",
];

/// Returns a batch in which about one value in `valid` is invalid.
fn batch(random: &mut SeededRng, first_id: i64, valid: u64) -> Vec<u8> {
    let count = 16 + random.below(60) as i64;
    let mut pick = |good: &[Option<i64>], bad: Option<i64>| match random.one_in(valid) {
        true => bad,
        false => random.pick(good),
    };
    let mut ids = Vec::from_iter((first_id..first_id + count).map(|id| {
        let invalid = [None, Some(1 << 40), Some(first_id - 90), Some(first_id + 3)];
        pick(&[Some(id)], invalid[id as usize % 4])
    }));
    ids.rotate_left(5);
    let mut column =
        |good: &[Option<i64>], bad| Vec::from_iter((0..count).map(|_| pick(good, Some(bad))));
    let names = column(&[None, Some(0), Some(1), Some(2)], 3);
    let values = column(&[None, Some(0), Some(50), Some(95)], -1);
    let prices = column(&[None, Some(7), Some(9_000)], 1 << 20);
    let names = names
        .into_iter()
        .map(|at| at.map(|at| ["a", "b", "é", "long"][at as usize]));
    let scaled = |numbers: Vec<Option<i64>>, by: f64| {
        array(Float64Array::from_iter(
            numbers.into_iter().map(|n| n.map(|n| n as f64 / by)),
        ))
    };
    stream([
        ("id", array(Int64Array::from(ids))),
        ("name", array(StringArray::from_iter(names))),
        ("value", scaled(values, 1.0)),
        ("price", scaled(prices, 16.0)),
    ])
}

/// Returns the rows that a subscription has received, without their sequence numbers.
fn received(client: &mut Client, id: &str) -> Vec<Value> {
    let messages = client.received_of(id).into_iter();
    let changes = messages.filter(|message| message["type"] == "change");
    let mut rows = Vec::from_iter(
        changes.flat_map(|change| change["rows"].as_array().cloned().unwrap_or_default()),
    );
    for row in &mut rows {
        row.as_object_mut()
            .unwrap()
            .retain(|name, _| !name.starts_with('_'));
    }
    rows
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_paths_store_deliver_and_reject_the_same_rows() {
    for definition in [
        format!(
            "SHARED TABLE {{}} ({COLUMNS}, PRIMARY KEY (id), CONSTRAINT positive CHECK (value >= 0))"
        ),
        format!("STREAM TABLE {{}} ({COLUMNS}) WITH (TTL_SECONDS = 3600)"),
    ] {
        // The rows of a topic source are never encoded directly.
        let tables =
            ["encoded", "by_row"].map(|name| format!("CREATE {};", definition.replace("{}", name)));
        let topic = "CREATE TOPIC news; ALTER TOPIC news ADD SOURCE by_row ON INSERT";
        let (node, root) = start(&(tables.concat() + topic)).await;
        let mut client = Client::open(&node, "root").await;
        let (mut random, mut rejections) = (SeededRng::seeded(1), 0);
        let subscribe = async |client: &mut Client, query: usize| {
            for table in ["encoded", "by_row"] {
                client
                    .subscribe(
                        &format!("{table}{query}"),
                        &QUERIES[query].replace("{}", table),
                    )
                    .await;
            }
        };
        let rounds = short_or_long(40, 1_000);
        for round in 0..rounds {
            if round % (rounds / 4) == 0 {
                subscribe(&mut client, (round / (rounds / 4)) as usize).await;
            }
            let valid = random.pick(&[100, 100_000]);
            let body = batch(&mut random, 100 * round, valid);
            let mut outcomes = Vec::new();
            for table in ["encoded", "by_row"] {
                let response = send(&root, table, body.clone()).await;
                let outcome = json!([response["error"], response["results"][0]["row_count"]]);
                outcomes.push(outcome.to_string().replace(table, "table"));
            }
            assert_eq!(outcomes[0], outcomes[1], "round {round}");
            if !outcomes[0].starts_with("[null") {
                assert!(outcomes[0].contains("\"row\":"), "{}", outcomes[0]);
                rejections += 1;
            }
        }
        assert!(rejections > rounds / 8 && rejections < rounds * 3 / 4);
        let stored = rows(&root, "SELECT * FROM by_row ORDER BY _seq").await;
        assert_eq!(
            rows(&root, "SELECT * FROM encoded ORDER BY _seq").await,
            stored
        );
        // The last row matches every query, so it follows all other changes.
        let mut delivered = Vec::new();
        for table in ["encoded", "by_row"] {
            rows(
                &root,
                &format!("INSERT INTO {table} (id, name, value) VALUES (-7, 'b', 99)"),
            )
            .await;
            for query in 0..QUERIES.len() {
                let (id, mut all) = (format!("{table}{query}"), Vec::new());
                let total = (stored.as_array().unwrap().len() + 1).to_string();
                while all
                    .last()
                    .is_none_or(|row: &Value| row["id"] != -7 && row["n"] != *total)
                {
                    client.ping().await;
                    all.extend(received(&mut client, &id));
                }
                delivered.extend((query < 3).then_some(all));
            }
        }
        assert_eq!(delivered[..3], delivered[3..]);
        assert!(delivered.iter().all(|rows| rows.len() > 20));
        drop(client);
        node.stop().await;
    }
}
