//! Tests EXECUTE FOR ALL USERS with a runner that the test starts.

use kalam_link_core::Role;
use kalam_store::all_users_jobs;

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, root};

#[tokio::test]
async fn a_job_follows_its_table_through_rewrites() {
    let (db, root) = (Db::open(), root());
    let convert = "ALTER TABLE t ALTER n TYPE INT USING n * 10";
    db.run(&root, "CREATE USER 'ada' INTERNAL ROLE dba; CREATE USER 'alice' INTERNAL ROLE user; CREATE TABLE t (id INT PRIMARY KEY, n INT)").await;
    db.run(&alice(), "INSERT INTO t VALUES (1, 1)").await;
    db.run(&root, convert).await;
    let admin = caller("ada", Role::Dba);
    let job = db.run(&admin, "EXECUTE FOR ALL USERS (UPDATE t SET n = n + 1)");
    let mut runner = None;
    let rewrite_then_run = async {
        let mut changes = db.engine.watch_all_users_jobs();
        while all_users_jobs::all(&db.engine.snapshot())
            .unwrap()
            .is_empty()
        {
            changes.changed().await.unwrap();
        }
        db.run(&root, convert).await;
        runner = Some(db.executor.spawn_all_users_runner());
    };
    tokio::join!(job, rewrite_then_run);
    runner.unwrap().abort();
    assert_eq!(db.rows(&alice(), "SELECT n FROM t").await, "[[101]]");
}
