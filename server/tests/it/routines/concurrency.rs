//! Scenarios in which routines and triggers run concurrently.

use futures::future::join_all;
use postgres_protocol::message::frontend;
use serde_json::{Value, json};

use super::script::Database;
use crate::harness::{PgClient, TestNode, eventually};
use crate::ws::client_rows::ClientRows;
use crate::ws::test_client::Client;

/// The owners of an organisation write no common row, so only the trigger's read can make them conflict.
const OWNERS: &str = "
    CREATE SHARED TABLE owners (org INT, id INT, PRIMARY KEY (org, id)) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');
    CREATE SHARED TABLE departures (org INT, id INT, PRIMARY KEY (org, id)) WITH (ACCESS_LEVEL='PUBLIC');
    INSERT INTO owners SELECT value / 4, value % 4 FROM range(24);
    CREATE FUNCTION keep_owner() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        IF NOT EXISTS (SELECT 1 FROM owners WHERE org = OLD.org AND id <> OLD.id) THEN RAISE 'last owner'; END IF;
        RETURN OLD; END $$;
    CREATE FUNCTION log_departure() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        INSERT INTO departures VALUES (OLD.org, OLD.id); RETURN NULL; END $$;
    CREATE TRIGGER early BEFORE DELETE ON owners FOR EACH ROW WHEN (OLD.org < 3) EXECUTE FUNCTION keep_owner();
    CREATE TRIGGER late AFTER DELETE ON owners FOR EACH ROW WHEN (OLD.org >= 3) EXECUTE FUNCTION keep_owner();
    CREATE TRIGGER audit AFTER DELETE ON owners FOR EACH ROW EXECUTE FUNCTION log_departure()";

/// Lets all four owners of six organisations leave concurrently, while a live query follows the trigger's writes.
pub async fn check_last_owner(database: &Database) {
    const DEPARTURES: &str = "SELECT org, id FROM default.departures";
    let node = &database.nodes[0];
    node.sql_ok("root", OWNERS).await;
    let mut subscriber = Client::open(node, "alice").await;
    let mut live = ClientRows::new("live", &subscriber.subscribe("live", DEPARTURES).await);

    let leave = async |n: usize| {
        let body = json!({"sql": "DELETE FROM owners WHERE org = $1 AND id = $2", "params": [n / 4, n % 4]});
        database.post(n, "alice", "/v1/api/sql", body).await["error"]["message"].take()
    };
    let mut errors = join_all((0..24).map(leave)).await;
    errors.retain(|message| !message.is_null());
    assert_eq!(errors, ["last owner"; 6]);
    assert_eq!(
        rows(node, "SELECT org FROM owners ORDER BY org").await,
        json!([[0], [1], [2], [3], [4], [5]])
    );
    live.follow(
        &mut subscriber,
        &["org", "id"],
        &rows(node, DEPARTURES).await,
    )
    .await;
    assert_eq!(live.len(), 18);
}

/// Updates a row that more endless calls have written than the server has threads.
pub async fn check_endless_loops(node: &TestNode) {
    let schema = "CREATE SHARED TABLE hits (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');
        INSERT INTO hits VALUES (1, 0);
        CREATE PROCEDURE hit(is_endless boolean) LANGUAGE plpgsql AS $$ BEGIN
            UPDATE hits SET n = n + 1 WHERE id = 1; WHILE is_endless LOOP END LOOP; END $$;
        GRANT EXECUTE ON PROCEDURE hit TO user";
    node.sql_ok("root", schema).await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut client = PgClient::open(node, "alice").await;
        client.start("CALL hit(true)").await;
        clients.push(client);
    }
    for _ in 0..5 {
        node.sql_ok("bob", "CALL hit(false)").await;
    }
    for mut client in clients {
        let (process, secret) = client.key;
        // A request that arrives before the statement has started cancels nothing.
        let cancel = eventually("the cancellation", async || {
            let mut canceller = PgClient::connect(node.postgres_address()).await;
            frontend::cancel_request(process, secret, &mut canceller.output);
            canceller.exchange().await;
            None::<Value>
        });
        let response = tokio::select! {
            response = client.exchange() => response,
            never = cancel => never,
        };
        // A timeout would mean that the other user had to wait for the loop.
        assert!(
            response["error"].to_string().contains("user request"),
            "{response}"
        );
    }
    assert_eq!(rows(node, "SELECT n FROM hits").await, json!([[5]]));
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    node.sql_ok("root", sql).await["results"][0]["rows"].take()
}
