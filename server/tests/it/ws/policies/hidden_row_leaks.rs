//! Two databases that differ only in rows hidden from alice must send her identical bytes, apart from seqs and timings.
//! The policies read only the primary key. [`hidden_versions`](super::hidden_versions) uses random ones.

use kalam_testkit::by_form;

use super::twin::{LIVE, Responses, Twin, assert_same};
use crate::harness::{RESULT_CACHE, TestNode};
use crate::text_generator::SeededRng;

/// The number of rooms. Alice is a member of the even-numbered ones.
const ROOMS: u64 = 6;

const OTHERS: [&str; 11] = [
    "SHOW STATS FOR TABLE t.messages",
    "SHOW MANIFEST FOR TABLE t.messages",
    "INSERT INTO t.messages VALUES (1, 1, 1, '1')",
    "INSERT INTO t.messages VALUES (1, 2, 1, '1') ON CONFLICT DO NOTHING",
    "INSERT INTO t.messages VALUES (1, 3, 1, '1') ON CONFLICT (room_id, id) DO UPDATE SET n = 1 / messages.n",
    "UPDATE t.messages SET n = 1 / n WHERE room_id = 1 AND id = 1 RETURNING *",
    "UPDATE t.messages SET n = n WHERE 100 / n > 30 RETURNING *",
    "DELETE FROM t.messages WHERE room_id = 3 AND id = 2 RETURNING *",
    "DELETE FROM t.messages WHERE n = 0",
    "BEGIN; UPDATE t.messages SET n = 1 WHERE room_id = 0 AND id = 0; SELECT * FROM t.messages WHERE room_id = 1 AND id = 1; ROLLBACK",
    "INSERT INTO t.messages SELECT 0, max(id) + 1, count(*) + 1, '1' FROM t.messages RETURNING *",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn i16_hidden_rows_do_not_affect_any_response() {
    let nodes = [
        TestNode::start_with(&[RESULT_CACHE]).await,
        TestNode::start_with(&[RESULT_CACHE]).await,
    ];
    for seed in 0..by_form(1, 3, 100) {
        let (few, many) = tokio::join!(
            collect_responses(&nodes[0], seed, seed % 2),
            collect_responses(&nodes[1], seed, 10)
        );
        assert_same(seed, &few, &many);
    }
    for node in nodes {
        node.stop().await;
    }
}

/// The writes of one of the two databases.
struct Workload {
    /// The generator of visible writes, seeded identically in both databases.
    visible: SeededRng,
    hidden: SeededRng,
    /// The number of hidden writes per visible write.
    hidden_writes: u64,
}

async fn collect_responses(node: &TestNode, seed: u64, hidden_writes: u64) -> Responses {
    let mut workload = Workload {
        visible: SeededRng::seeded(seed),
        hidden: SeededRng::seeded(seed + 1_000 * (hidden_writes + 1)),
        hidden_writes,
    };
    // With the second policy, no key range covers all of her rows.
    let scanned = "; CREATE POLICY even ON t.messages USING (room_id % 2 = 0)";
    let setup = format!(
        "CREATE SHARED TABLE t.members (user_id TEXT, room_id INT, PRIMARY KEY (user_id, room_id));
         CREATE SHARED TABLE t.messages (room_id INT, id INT, n INT, body TEXT, PRIMARY KEY (room_id, id));
         CREATE INDEX ON t.messages (n); CREATE INDEX ON t.messages (id);
         INSERT INTO t.members VALUES ('alice', 0), ('alice', 2), ('alice', 4);
         CREATE POLICY rooms ON t.messages USING (room_id IN (SELECT room_id FROM t.members WHERE user_id = CURRENT_USER())){}",
        if seed % 3 == 2 { scanned } else { "" }
    );
    let mut twin = Twin::create(std::slice::from_ref(node), seed, &setup).await;
    twin.commit(workload.transactions(10)).await;
    if hidden_writes > 1 {
        // More than one batch of hidden rows, between her rows.
        let many = "SELECT 5, 100 + value, value % 90, 'secret' FROM generate_series(1, 10000)";
        twin.as_root(&format!("INSERT INTO t.messages {many}"))
            .await;
    }
    twin.commit(workload.transactions(10)).await;
    twin.run_all_queries(&OTHERS).await;
    twin.as_root("STORAGE FLUSH TABLE t.messages").await;
    for query in LIVE {
        twin.watch(query, workload.transactions(3), true).await;
    }
    twin.run_all_queries(&OTHERS).await;
    twin.finish().await
}

impl Workload {
    fn transactions(&mut self, count: usize) -> Vec<Vec<String>> {
        (0..count).map(|_| self.transaction()).collect()
    }

    fn transaction(&mut self) -> Vec<String> {
        let mut statements = Vec::new();
        for _ in 0..self.hidden_writes {
            let (room, n) = (self.hidden.below(ROOMS) | 1, self.hidden.below(3) * 40);
            statements.push(write(&mut self.hidden, room, n, "secret"));
            statements.push(format!(
                "INSERT INTO t.members VALUES ('bob{n}', {room}) ON CONFLICT DO NOTHING"
            ));
        }
        let (room, n) = (self.visible.below(ROOMS) & !1, 1 + self.visible.below(9));
        statements.push(write(&mut self.visible, room, n, "7"));
        statements
    }
}

fn write(rng: &mut SeededRng, room: u64, n: u64, body: &str) -> String {
    let id = rng.below(8);
    match rng.below(4) {
        0 => format!("DELETE FROM t.messages WHERE room_id = {room} AND id = {id}"),
        _ => format!(
            "INSERT INTO t.messages VALUES ({room}, {id}, {n}, '{body}') ON CONFLICT (room_id, id) DO UPDATE SET n = {n}"
        ),
    }
}
