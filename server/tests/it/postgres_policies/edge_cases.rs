//! Fixed statements for the cases that random statements rarely or never reach, and for the documented differences
//! from PostgreSQL.

use super::databases::{Databases, Outcome, Rejection, Statement};
use super::statements::select_all;
use super::tables::DOCS;
use crate::harness::TestNode;
use crate::harness::postgres_server::ROOT;
use crate::text_generator::SeededRng;

/// The number of changed rows, or the reason why a write failed.
type Count = Result<u64, Rejection>;

const DENIED: Count = Err(Rejection::Denied);

/// Users see published documents, and write those of their organisations. Alice can update documents 1 and 2, and
/// sees documents 1 and 3.
const SETUP: &str = "CREATE INDEX members_user ON members (user_id);
    CREATE POLICY own ON members USING (user_id = CURRENT_USER());
    CREATE POLICY see ON docs FOR SELECT USING (published);
    CREATE POLICY put ON docs FOR INSERT WITH CHECK (true);
    CREATE POLICY edit ON docs FOR UPDATE
        USING (org_id IN (SELECT org_id FROM members WHERE user_id = CURRENT_USER()));
    CREATE POLICY remove ON docs FOR DELETE
        USING (org_id IN (SELECT org_id FROM members WHERE user_id = CURRENT_USER()));
    INSERT INTO members (user_id, org_id) VALUES ('alice', 1);
    INSERT INTO docs (org_id, id, published) VALUES (1, 1, true), (1, 2, false), (2, 3, true)";

const INSERT: &str = "INSERT INTO docs (org_id, id, published) VALUES";
const UPSERT: &str = "ON CONFLICT (org_id, id) DO UPDATE SET team_id = 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn edge_cases_match_postgres_or_differ_as_documented() {
    let mut databases = Databases::start(vec![TestNode::start().await]).await;
    for (sql, count) in same_outcomes() {
        prepare(&mut databases).await;
        let outcome = databases
            .compare("alice", &Statement::new(sql.clone()))
            .await;
        assert_eq!(changed_rows(outcome), count, "{sql}");
        databases.compare(ROOT, &select_all(&DOCS)).await.unwrap();
    }
    for (sql, in_kalamdb, in_postgres) in different_outcomes() {
        prepare(&mut databases).await;
        let outcomes = databases.run("alice", &Statement::new(sql.clone())).await;
        assert_eq!(changed_rows(outcomes.0), in_kalamdb, "{sql}");
        assert_eq!(changed_rows(outcomes.1), in_postgres, "{sql}");
    }
    databases.stop().await;
}

fn same_outcomes() -> Vec<(String, Count)> {
    let hide = "UPDATE docs SET published = false";
    let join = "INSERT INTO members (user_id, org_id) VALUES ('alice', 2)";
    vec![
        // The new row must be visible only if the statement reads a column.
        (format!("{hide} WHERE id = 1"), DENIED),
        (format!("{INSERT} (1, 4, false) RETURNING id"), DENIED),
        (
            format!("{INSERT} (1, 4, false) ON CONFLICT (org_id, id) DO NOTHING"),
            DENIED,
        ),
        // Conflicts with a hidden row.
        (
            format!("{INSERT} (1, 2, true)"),
            Err(Rejection::DuplicateKey),
        ),
        (
            format!("{INSERT} (1, 2, true) ON CONFLICT DO NOTHING RETURNING *"),
            Ok(0),
        ),
        (format!("{INSERT} (1, 2, true) {UPSERT}"), DENIED),
        // Conflicts with a visible row that the user may not update.
        (
            format!("{INSERT} (2, 3, true) {UPSERT} WHERE docs.published"),
            DENIED,
        ),
        (
            format!("{INSERT} (2, 3, true) {UPSERT} WHERE NOT docs.published"),
            Ok(0),
        ),
        // An uncommitted membership counts, so this adds one row and updates two.
        (
            format!("BEGIN; {join}; UPDATE docs SET team_id = 1 WHERE id > 0; COMMIT"),
            Ok(3),
        ),
    ]
}

/// Returns statements with their outcomes in KalamDB and in PostgreSQL. All but the last one would reveal something
/// about a hidden row (I16).
fn different_outcomes() -> Vec<(String, Count, Count)> {
    vec![
        ("UPDATE docs SET published = false".to_owned(), Ok(1), Ok(2)),
        ("DELETE FROM docs".to_owned(), Ok(1), Ok(2)),
        (
            format!("{INSERT} (1, 2, true) {UPSERT} WHERE docs.published"),
            DENIED,
            Ok(0),
        ),
        (
            format!("{INSERT} (1, 4, false) ON CONFLICT DO NOTHING"),
            DENIED,
            Ok(1),
        ),
        (format!("{INSERT} (1, 4, false) RETURNING 1"), DENIED, Ok(1)),
    ]
}

async fn prepare(databases: &mut Databases) {
    let mut rng = SeededRng::seeded(0);
    databases.reset("edge case".to_owned(), &mut rng).await;
    databases.define(&Statement::new(SETUP.to_owned())).await;
}

fn changed_rows(outcome: Outcome) -> Count {
    outcome.map(|results| results.iter().map(|result| result.row_count).sum())
}
