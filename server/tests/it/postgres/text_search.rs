//! Compares `to_tsvector`, the `tsquery` functions, `@@` and the rankings with PostgreSQL, for generated documents and queries.

use kalam_testkit::by_form;

use super::import::outcome;
use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::text_generator::SeededRng;

const WORDS: [&str; 12] = [
    "cat", "Cats", "rat", "rats", "running", "runs", "the", "of", "fat", "fatter", "quickly", "dog",
];
const TOKENS: [&str; 28] = [
    "orders.total_price",
    "public.orders.total_price",
    "ada@example.com_old",
    "हिन्दी",
    "well-known",
    "state-of-the-art",
    "gpt-4",
    "mp3",
    "3rd",
    "x86-based",
    "42",
    "-7",
    "3.14",
    "1e5",
    "1.2.3",
    "2024-01-05",
    "ada@example.com",
    "example.com",
    "https://example.com/a/b?c=1",
    "and/or",
    "/usr/bin",
    "v1.2",
    "<b>bold</b>",
    "&amp;",
    "it''s",
    "snake_case",
    "U.S.",
    "(end).",
];

fn words(rng: &mut SeededRng, count_max: u64) -> String {
    let word = |_| {
        if rng.one_in(6) {
            rng.pick(&TOKENS)
        } else {
            rng.pick(&WORDS)
        }
    };
    Vec::from_iter((0..count_max).map(word)).join(" ")
}

fn operators(rng: &mut SeededRng, depth: u32) -> String {
    match rng.below(if depth == 0 { 1 } else { 5 }) {
        0 => format!(
            "{}{}",
            rng.pick(&WORDS),
            rng.pick(&["", "", "", ":*", ":A", ":*BD"])
        ),
        1 => format!("!{}", operators(rng, depth - 1)),
        2 => format!("({})", operators(rng, depth)),
        _ => format!(
            "{} {} {}",
            operators(rng, depth - 1),
            rng.pick(&["&", "|", "<->", "<2>"]),
            operators(rng, depth - 1)
        ),
    }
}

fn query(rng: &mut SeededRng, configuration: &str) -> String {
    let count = 1 + rng.below(3);
    match rng.below(5) {
        0 => format!("plainto_tsquery({configuration}, '{}')", words(rng, count)),
        1 => format!("phraseto_tsquery({configuration}, '{}')", words(rng, count)),
        2 => {
            let mut part = |_| {
                format!(
                    "{}{}",
                    rng.pick(&["", "", "-", "or ", "\""]),
                    rng.pick(&WORDS)
                )
            };
            format!(
                "websearch_to_tsquery({configuration}, '{}')",
                Vec::from_iter((0..=count).map(&mut part)).join(" ")
            )
        }
        3 => format!(
            "(to_tsquery({configuration}, '{}') {} 'cat'::tsquery)",
            operators(rng, 1),
            rng.pick(&["&&", "||"])
        ),
        _ => format!("to_tsquery({configuration}, '{}')", operators(rng, 3)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_search_matches_postgres() {
    let (mut server, node) = (PostgresServer::spawn(), TestNode::start().await);
    let (postgres, kalam) = (
        server.connect(ROOT).await,
        super::connect(&node, ROOT).await,
    );
    let mut rng = SeededRng::seeded(1);
    let rows = Vec::from_iter((0..12).map(|id| {
        format!(
            "({id}, '{}', '{}')",
            words(&mut rng, id % 3),
            words(&mut rng, 2 * id)
        )
    }))
    .join(", ");
    let all_tokens = TOKENS.join(", ");
    let setup = format!(
        "CREATE TABLE docs (id int PRIMARY KEY, title text, body text); CREATE INDEX ON docs USING gin (to_tsvector('english', body));
         INSERT INTO docs VALUES {rows}, (98, '', '{all_tokens}'), (99, NULL, NULL)"
    );
    for client in [&postgres, &kalam] {
        client.batch_execute(&setup).await.unwrap();
    }
    node.sql_ok(ROOT, "STORAGE FLUSH TABLE docs").await;
    for _ in 0..by_form(200, 5_000, 50_000) {
        let configuration = rng.pick(&["'english'", "'simple'::regconfig"]);
        let vector = match rng.one_in(3) {
            true => format!(
                "(setweight(to_tsvector({configuration}, title), 'A') || to_tsvector({configuration}, body))"
            ),
            false => format!("to_tsvector({configuration}, body)"),
        };
        let (query, normalization) = (
            query(&mut rng, configuration),
            rng.pick(&[0, 0, 1, 2, 4, 8, 16, 32, 33]),
        );
        let ranks = format!(
            "ts_rank({vector}, q, {normalization}), ts_rank_cd({vector}, q, {normalization})"
        );
        let sql = format!(
            "SELECT {vector}, q, {vector} @@ q, {ranks} FROM docs, (SELECT {query} AS q) AS one ORDER BY id"
        );
        let (found, expected) = (
            outcome(&kalam, &sql).await.unwrap(),
            outcome(&postgres, &sql).await.unwrap(),
        );
        assert_eq!(found.len(), expected.len(), "{sql}");
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "{sql}");
        }
        let sql = format!("SELECT id FROM docs WHERE {vector} @@ ({query}) ORDER BY id");
        assert_eq!(
            outcome(&kalam, &sql).await,
            outcome(&postgres, &sql).await,
            "{sql}"
        );
    }
    let plan = outcome(
        &kalam,
        "EXPLAIN SELECT id FROM docs WHERE to_tsvector('english', body) @@ to_tsquery('cat')",
    )
    .await;
    assert!(
        format!("{plan:?}").contains("index=docs_to_tsvector_idx"),
        "{plan:?}"
    );
    node.stop().await;
}
