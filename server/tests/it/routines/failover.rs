//! Calls that are resent after a server is killed, and the purge that a new leader starts.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use serde_json::{Value, json};

use crate::harness::{
    ClusterProcess, ServerProcess, Session, TestCluster, USER_PASSWORD, eventually, login,
};

const CALLS: usize = 30;

const SETTINGS: &[(&str, &str)] = &[("KALAMDB_RETENTION_USER_DAYS", "0")];

/// A dropped user with a cold and a hot row, which a trigger protects from DELETE.
const DROPPED_USER: &str =
    "CREATE USER gone WITH INTERNAL ROLE user; CREATE USER TABLE kept (id INT PRIMARY KEY);
    CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
    CREATE TRIGGER reject BEFORE DELETE ON kept FOR EACH ROW EXECUTE FUNCTION reject();
    EXECUTE AS USER 'gone' (INSERT INTO kept VALUES (1)); STORAGE FLUSH TABLE kept;
    EXECUTE AS USER 'gone' (INSERT INTO kept VALUES (2)); DROP USER gone";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_are_resent_after_a_crash_spend_each_credit_once() {
    let mut server = ServerProcess::start(&[]).await;
    let mut wallet = Wallet::create(vec![server.session()], "SHARED").await;
    let acknowledged = wallet.spend_until(|| server.kill()).await;
    let server = server.start_again().await;
    wallet.nodes = vec![server.session()];
    wallet.resend_and_check(&acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn calls_that_are_resent_to_a_new_leader_spend_each_credit_once() {
    let mut cluster = TestCluster::start(3, SETTINGS).await;
    split_after_rejections(&cluster[0]).await;
    cluster[0].sql_ok(DROPPED_USER).await;
    for (group, table_type) in super::TABLE_TYPES.into_iter().enumerate() {
        let sessions = cluster.nodes.iter().map(ClusterProcess::session).collect();
        let wallet = Wallet::create(sessions, table_type).await;
        let sql = format!(
            "SELECT max(current_leader)::INT FROM system.cluster_groups WHERE group_id = {group}"
        );
        let id = eventually("a leader", async || {
            cluster[0].rows(&sql).await[0][0].as_u64()
        })
        .await;
        let leader = &mut cluster[id as usize - 1];
        let acknowledged = wallet.spend_until(|| leader.kill()).await;
        wallet.resend_and_check(&acknowledged).await;
        leader.start().await;
    }
    wait_for_purge(&cluster[0].session()).await;
    cluster[0].assert_replicas_agree(3).await;
}

/// Splits the cluster, which fails while a routine or a trigger can write both types of table.
async fn split_after_rejections(node: &ClusterProcess) {
    const SPLIT: &str = "CLUSTER SPLIT INTO 1 GROUPS";
    node.sql_ok("CREATE SHARED TABLE ours (id INT PRIMARY KEY); CREATE USER TABLE mine (id INT PRIMARY KEY);
        CREATE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM ours; RETURN NULL; END $$").await;
    for (create, drop) in [
        (
            "CREATE PROCEDURE mixed() LANGUAGE sql AS $$ DELETE FROM ours; DELETE FROM mine $$",
            "DROP PROCEDURE mixed",
        ),
        (
            "CREATE TRIGGER mixed AFTER INSERT ON mine FOR EACH ROW EXECUTE FUNCTION clear()",
            "DROP TRIGGER mixed ON mine",
        ),
    ] {
        node.sql_ok(create).await;
        let response = node.sql(SPLIT).await;
        assert_eq!(
            response["error"]["code"], "UNSUPPORTED",
            "{create}: {response}"
        );
        node.sql_ok(drop).await;
    }
    node.sql_ok(SPLIT).await;
}

async fn wait_for_purge(root: &Session) {
    eventually("the purge", async || {
        let response = root
            .try_sql("SELECT id FROM all_users('kept')", Value::Null)
            .await?;
        (response["results"][0]["rows"] == json!([])).then_some(())
    })
    .await;
}

/// Ten credits, which a user can spend only through a definer.
struct Wallet {
    nodes: Vec<Session>,
    namespace: String,
    token: String,
}

impl Wallet {
    async fn create(nodes: Vec<Session>, table_type: &str) -> Self {
        let namespace = format!("{table_type}_wallet").to_lowercase();
        let schema = format!(
            "CREATE USER IF NOT EXISTS alice WITH PASSWORD '{USER_PASSWORD}'; CREATE NAMESPACE {namespace}; USE {namespace};
            CREATE {table_type} TABLE credits (id INT PRIMARY KEY, n INT) WITH (WRITE_LEVEL='SERVICE');
            CREATE {table_type} TABLE ledger (id UUID PRIMARY KEY DEFAULT UUID_V7(), item INT, rest INT) WITH (WRITE_LEVEL='SERVICE');
            CREATE FUNCTION spend(p_item int) RETURNS int LANGUAGE plpgsql SECURITY DEFINER AS $$
            DECLARE v int := coalesce((SELECT n FROM credits WHERE id = 1), 10) - 1; BEGIN
                IF v < 0 THEN RAISE 'no credit'; END IF;
                INSERT INTO credits VALUES (1, v) ON CONFLICT (id) DO UPDATE SET n = v;
                INSERT INTO ledger (item, rest) VALUES (p_item, v);
                RETURN v; END $$;
            CREATE FUNCTION entries() RETURNS TABLE (item int, rest int) LANGUAGE sql SECURITY DEFINER AS $$
                SELECT item, rest FROM ledger ORDER BY rest $$;
            GRANT EXECUTE ON FUNCTION spend TO user; GRANT EXECUTE ON FUNCTION entries TO user"
        );
        let response = nodes[0].try_sql(&schema, Value::Null).await.unwrap();
        assert_eq!(response["status"], "success", "{response}");
        let token = login(&nodes[0].client, &nodes[0].url, "alice", USER_PASSWORD).await;
        Self {
            nodes,
            namespace,
            token,
        }
    }

    /// Starts all calls, and runs `kill` while most are in flight. Returns the outcomes that had arrived.
    async fn spend_until(&self, kill: impl FnOnce()) -> Vec<(usize, Option<u64>)> {
        let mut calls = FuturesUnordered::from_iter((0..CALLS).map(|item| self.spend(item)));
        let acknowledged = calls.by_ref().take(3).collect().await;
        kill();
        acknowledged
    }

    /// Sends every call twice concurrently, and compares the outcomes with the ledger.
    async fn resend_and_check(&self, acknowledged: &[(usize, Option<u64>)]) {
        let outcomes = join_all((0..2 * CALLS).map(|n| self.spend(n / 2))).await;
        let ledger = self.send(0, "CALL entries()").await["results"][0]["rows"].take();
        let ledger: Vec<(usize, u64)> = serde_json::from_value(ledger).unwrap();
        assert!(ledger.iter().map(|(_, rest)| *rest).eq(0..10), "{ledger:?}");
        for (item, rest) in outcomes.iter().chain(acknowledged) {
            let entries = ledger.iter().filter(|entry| entry.0 == *item);
            assert!(
                entries.map(|entry| entry.1).eq(*rest),
                "call {item} returned {rest:?}: {ledger:?}"
            );
        }
    }

    /// Returns the item with the remaining credits, or with `None` if there was no credit for it.
    async fn spend(&self, item: usize) -> (usize, Option<u64>) {
        let response = self.send(item, &format!("CALL spend({item})")).await;
        let rest = response["results"][0]["rows"][0][0].as_u64();
        assert!(
            rest.is_some() || response["error"]["message"] == "no credit",
            "{response}"
        );
        (item, rest)
    }

    /// Tries one node after another with the same request id, as a client does.
    async fn send(&self, mut turn: usize, sql: &str) -> Value {
        let id = format!("{} {sql}", self.namespace);
        let body = json!({"sql": sql, "namespace_id": self.namespace, "request_id": id});
        eventually(sql, async || {
            turn += 1;
            let node = &self.nodes[turn % self.nodes.len()];
            let request = node.client.post(format!("{}/v1/api/sql", node.url));
            let response = request
                .bearer_auth(&self.token)
                .json(&body)
                .send()
                .await
                .ok();
            response
                .filter(|response| response.status() != 503)?
                .json()
                .await
                .ok()
        })
        .await
    }
}
