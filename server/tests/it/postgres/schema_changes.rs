//! Runs random schema changes and writes on PostgreSQL and on KalamDB, and compares the outcomes and the rows.

use kalam_testkit::by_form;
use tokio_postgres::Client;

use super::import::outcome;
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::harness::{TestNode, assert_no_violations};
use crate::text_generator::SeededRng;

const SETUP: &str = "DROP TABLE IF EXISTS child; DROP TABLE IF EXISTS parent; DROP TYPE IF EXISTS old_size; DROP TYPE IF EXISTS new_size;
    CREATE TYPE old_size AS ENUM ('S', 'M', 'L'); CREATE TYPE new_size AS ENUM ('XL', 'L', 'S');
    CREATE TABLE parent (id int PRIMARY KEY, code text, price numeric(6, 2) CHECK (price >= 0), size old_size, extra int, UNIQUE (extra, id));
    CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE UNIQUE INDEX codes ON parent (code);
    INSERT INTO parent VALUES (1, '10', 1.50, 'S', 1), (2, '20', 2.49, 'L', NULL)";

/// `{n}` stands for a random number.
const STATEMENTS: [&str; 27] = [
    "INSERT INTO parent (id, code, price, size) VALUES ('{n}', '{n}', {n}, 'S')",
    "INSERT INTO parent (id, code, size) VALUES ('{n}', '0{n}', 'M')",
    "INSERT INTO parent (id, code) VALUES ('{n}', 'x{n}')",
    "INSERT INTO child VALUES ({n}, '{n}')",
    "DELETE FROM parent WHERE id = '{n}'",
    "DELETE FROM child WHERE id = {n}",
    "BEGIN; INSERT INTO child VALUES (1{n}, '1{n}'); INSERT INTO parent (id) VALUES ('1{n}'); COMMIT",
    "ALTER TABLE parent ALTER code TYPE int USING code::int",
    "ALTER TABLE parent ALTER code TYPE text",
    "ALTER TABLE parent ALTER code TYPE varchar(2)",
    "ALTER TABLE parent ALTER code TYPE bigint USING length(code::text) + id * 10",
    "ALTER TABLE parent ALTER price TYPE int",
    "ALTER TABLE parent ALTER price TYPE numeric(6, 1) USING round(price::numeric(8, 2) - 1, 1)",
    "ALTER TABLE parent ALTER size TYPE new_size USING (size::text::new_size)",
    "ALTER TABLE parent ALTER size TYPE old_size USING size::text::old_size",
    "ALTER TABLE parent ALTER size TYPE text",
    "ALTER TABLE child ALTER id TYPE bigint, ALTER parent TYPE smallint",
    "ALTER TABLE parent DROP COLUMN IF EXISTS extra CASCADE",
    "ALTER TABLE parent DROP CONSTRAINT parent_pkey",
    "ALTER TABLE parent DROP CONSTRAINT parent_pkey CASCADE",
    "ALTER TABLE parent ADD PRIMARY KEY (id)",
    "ALTER TABLE child DROP CONSTRAINT child_pkey, ADD CONSTRAINT child_pkey PRIMARY KEY (id)",
    "ALTER TABLE parent ADD CONSTRAINT one_code UNIQUE USING INDEX codes",
    "ALTER TABLE parent RENAME CONSTRAINT one_code TO unique_code",
    "ALTER TABLE parent RENAME CONSTRAINT parent_price_check TO positive",
    "ALTER TABLE parent DROP CONSTRAINT positive",
    "ALTER INDEX IF EXISTS codes RENAME TO other_codes",
];

const STATE: [&str; 3] = [
    "SELECT * FROM parent ORDER BY id, code, price, size",
    "SELECT * FROM child ORDER BY id",
    "SELECT conname, contype, condeferred FROM pg_constraint WHERE conrelid IN ('parent'::regclass, 'child'::regclass) AND contype <> 'n' ORDER BY 1",
];

/// Runs each statement separately, as an ORM does. Returns whether all have succeeded.
async fn run(client: &Client, statements: &str) -> bool {
    let mut has_succeeded = true;
    for sql in statements.split(';') {
        has_succeeded &= client.batch_execute(sql).await.is_ok();
    }
    has_succeeded
}

async fn compare(node: &TestNode, seeds: u64) {
    let mut server = PostgresServer::spawn();
    let (postgres, kalam) = (server.connect(ROOT).await, super::connect(node, ROOT).await);
    for seed in 0..seeds {
        let (mut rng, mut history) = (SeededRng::seeded(seed), Vec::new());
        assert!(
            run(
                &kalam,
                [
                    "SET kalam.table_type = shared",
                    "SET kalam.table_type = 'user'"
                ][seed as usize % 2]
            )
            .await
        );
        assert!(run(&postgres, SETUP).await && run(&kalam, SETUP).await);
        for _ in 0..25 {
            let sql = rng
                .pick(&STATEMENTS)
                .replace("{n}", &rng.below(5).to_string());
            history.push(sql.clone());
            assert_eq!(
                run(&kalam, &sql).await,
                run(&postgres, &sql).await,
                "seed {seed}: {history:#?}"
            );
            if rng.one_in(8) {
                node.sql_ok(ROOT, "STORAGE FLUSH ALL IN default").await;
            }
            if sql.starts_with("ALTER") {
                assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
            }
            for query in STATE {
                assert_eq!(
                    outcome(&kalam, query).await,
                    outcome(&postgres, query).await,
                    "seed {seed}: {history:#?}"
                );
            }
        }
        assert_no_violations(&node.sql(ROOT, "CHECK DATABASE").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_schema_changes_match_postgres() {
    compare(&TestNode::start().await, by_form(8, 200, 2_000)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_schema_changes_match_postgres_in_a_split_cluster() {
    let nodes = TestNode::start_cluster(&[("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")]).await;
    compare(&nodes[2], by_form(2, 20, 200)).await;
}
