//! Generates routines whose variables, arguments, labels, aliases and columns share names, from the grammar in
//! `tests/postgres-comparison/routine_names.grammar`. Each call must return PostgreSQL's rows, or fail.

use kalam_testkit::by_form;

use crate::harness::TestNode;
use crate::harness::postgres_server::PostgresServer;
use crate::postgres_comparison::connection::Connection;
use crate::postgres_comparison::grammar::Grammar;
use crate::text_generator::SeededRng;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn routines_with_shared_names_return_the_rows_of_postgres_or_fail() {
    let grammar = Grammar::load("routine_names.grammar");
    let (node, mut server) = (TestNode::start().await, PostgresServer::spawn());
    let mut check = Check {
        postgres: Connection::to_postgres(&mut server).await,
        kalamdb: Connection::to_kalamdb(&node).await,
        valid: 0,
        differences: Vec::new(),
        rejections: Vec::new(),
    };
    check
        .run_on_both(&grammar.alternatives("setup").join("; "))
        .await;
    let seeds = match std::env::var("KALAMDB_ROUTINE_SEED") {
        Ok(seed) => seed.parse().map(|seed: u64| seed..seed + 1).unwrap(),
        Err(_) => 0..by_form(200, 2_000, 50_000),
    };
    let count = seeds.end - seeds.start;
    for seed in seeds {
        check.run_case(&grammar, seed).await;
    }
    let (valid, rejections) = (check.valid, check.rejections);
    assert!(
        check.differences.is_empty(),
        "{}",
        check.differences.join("\n")
    );
    // Errors on either side would make the comparison trivial.
    assert!(valid >= count / 2, "PostgreSQL ran only {valid} calls");
    assert!(
        rejections.len() as u64 * 5 <= valid,
        "{} of {valid} valid calls failed:\n{}",
        rejections.len(),
        rejections.join("\n")
    );
    node.stop().await;
}

/// A connection to each database, and the results so far.
struct Check {
    postgres: Connection,
    kalamdb: Connection,
    /// The number of calls that PostgreSQL has run.
    valid: u64,
    differences: Vec<String>,
    /// The valid calls that KalamDB has rejected.
    rejections: Vec<String>,
}

impl Check {
    /// Creates and calls a routine. Some seeds call it again after a change to a table or a view.
    async fn run_case(&mut self, grammar: &Grammar, seed: u64) {
        let mut rng = SeededRng::seeded(seed);
        let routine = grammar.expand("{routine}", &mut rng);
        self.run_on_both("DROP FUNCTION IF EXISTS f").await;
        let (theirs, ours) =
            tokio::join!(self.postgres.query(&routine), self.kalamdb.query(&routine));
        let case = format!("seed {seed}: {routine} {:?}", [theirs.err(), ours.err()]);
        self.compare_call(&case).await;
        if rng.one_in(4) {
            let change = grammar.expand("{change}", &mut rng);
            let (change, undo) = change.split_once(" UNDO ").unwrap();
            self.run_on_both(change).await;
            self.compare_call(&format!("{case} after {change}")).await;
            self.run_on_both(undo).await;
        }
    }

    async fn compare_call(&mut self, case: &str) {
        let (theirs, ours) = tokio::join!(call(&mut self.postgres), call(&mut self.kalamdb));
        self.valid += u64::from(theirs.is_ok());
        let report = format!("{case}\n  PostgreSQL: {theirs:?}\n  KalamDB:    {ours:?}");
        if ours.is_ok() && ours != theirs {
            self.differences.push(report);
        } else if ours.is_err() && theirs.is_ok() {
            self.rejections.push(report);
        }
    }

    async fn run_on_both(&mut self, statements: &str) {
        for sql in statements.split("; ") {
            self.postgres.query(sql).await.expect(sql);
            self.kalamdb.query(sql).await.expect(sql);
        }
    }
}

/// Returns the sorted rows of a call, and then of the table that it can write. Its writes are rolled back.
async fn call(connection: &mut Connection) -> Result<Vec<Vec<Option<String>>>, String> {
    connection.query("BEGIN").await.unwrap();
    let rows = async {
        let mut rows = connection.query("SELECT * FROM f(1, 2, 3, 2)").await?.rows;
        rows.sort();
        rows.extend(connection.query("SELECT * FROM t ORDER BY k").await?.rows);
        Ok::<_, String>(rows)
    }
    .await;
    connection.query("ROLLBACK").await.unwrap();
    rows
}
