//! A restore keeps the purges and revocations that followed the restored state.

use serde_json::{Value, json};
use tempfile::tempdir;

use super::point_in_time::{shipped, start};
use super::{back_up, command, failure, quoted, restore, restored, rows};
use crate::harness::ServerProcess;

const OLD: &str = "the old password";
const NEW: &str = "the new password";

/// The credentials that [`revoke`] revokes, and an API key that it keeps.
struct Credentials {
    dropped_key: String,
    kept_key: String,
    refresh_token: String,
}

async fn post(server: &ServerProcess, route: &str, token: &str, body: Value) -> reqwest::Response {
    let url = format!("{}/v1/api/auth/{route}", server.url());
    let mut request = server.client().post(url).json(&body);
    if !token.is_empty() {
        request = request.bearer_auth(token);
    }
    request.send().await.unwrap()
}

async fn sign_in(server: &ServerProcess, user: &str, password: &str) -> reqwest::Response {
    post(
        server,
        "login",
        "",
        json!({"user": user, "password": password}),
    )
    .await
}

async fn set_up(server: &ServerProcess) -> Credentials {
    server
        .sql_ok("CREATE USER TABLE notes (id INT PRIMARY KEY)")
        .await;
    for name in ["purged", "dropped", "changed", "kept"] {
        let sql = format!(
            "CREATE USER '{name}' WITH PASSWORD '{OLD}'; EXECUTE AS USER '{name}' (INSERT INTO notes VALUES (1))"
        );
        server.sql_ok(&sql).await;
    }
    server.sql_ok("STORAGE FLUSH ALL").await;
    let key = async |name: &str| {
        let row = rows(
            &server.session(),
            &format!("CREATE API KEY '{name}' FOR 'kept'"),
        )
        .await;
        let mut texts = row[0].as_array().unwrap().iter().filter_map(Value::as_str);
        texts
            .find(|text| text.starts_with("kalam_"))
            .unwrap()
            .to_owned()
    };
    let tokens: Value = sign_in(server, "kept", OLD).await.json().await.unwrap();
    Credentials {
        dropped_key: key("dropped").await,
        kept_key: key("kept").await,
        refresh_token: tokens["refresh_token"].as_str().unwrap().to_owned(),
    }
}

async fn revoke(server: &ServerProcess, credentials: &Credentials) {
    let signed_out = post(server, "logout", &credentials.refresh_token, json!({})).await;
    assert!(signed_out.status().is_success());
    let sql = format!(
        "DROP USER 'purged' PURGE; DROP USER 'dropped'; ALTER USER 'changed' SET PASSWORD '{NEW}';
        DROP API KEY 'dropped'; EXECUTE AS USER 'kept' (DELETE FROM notes)"
    );
    server.sql_ok(&sql).await;
}

/// Checks that the rows are restored, and whether the revoked credentials and the purged rows are too.
async fn check(server: &ServerProcess, credentials: &Credentials, is_revived: bool) {
    for (user, password, works) in [
        ("purged", OLD, is_revived),
        ("dropped", OLD, is_revived),
        ("changed", OLD, is_revived),
        ("changed", NEW, !is_revived),
        ("kept", OLD, true),
    ] {
        let status = sign_in(server, user, password).await.status();
        assert_eq!(status.is_success(), works, "{user}, {password}: {status}");
    }
    for (key, works) in [
        (&credentials.dropped_key, is_revived),
        (&credentials.kept_key, true),
    ] {
        let request = server
            .client()
            .get(format!("{}/v1/api/auth/me", server.url()));
        let status = request.bearer_auth(key).send().await.unwrap().status();
        assert_eq!(status.is_success(), works, "{status}");
    }
    let refreshed = post(server, "refresh", &credentials.refresh_token, json!({})).await;
    assert_eq!(refreshed.status().is_success(), is_revived);
    let sql = "SELECT count(*)::INT FROM all_users('notes') WHERE _user <> 'dropped'";
    let expected = if is_revived { 3 } else { 2 };
    assert_eq!(rows(&server.session(), sql).await, json!([[expected]]));
    assert_eq!(rows(&server.session(), "CHECK DATABASE").await, json!([]));
}

#[tokio::test]
async fn a_restore_in_place_keeps_the_revocations_until_its_restart() {
    for is_staged_first in [false, true] {
        let (server, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
        let (credentials, source) = (set_up(&server).await, quoted(dir.path()));
        back_up(&server.session(), &source).await;
        let restore = format!("RESTORE DATABASE FROM {source}");
        if is_staged_first {
            server.sql_ok(&restore).await;
            revoke(&server, &credentials).await;
        } else {
            revoke(&server, &credentials).await;
            let response = server.sql_ok(&restore).await.to_string();
            let counts = "1 purged user(s), 2 changed or dropped account(s), 1 dropped API key(s)";
            assert!(response.contains(counts), "{response}");
        }
        let server = server.start_again().await;
        check(&server, &credentials, false).await;
        server.sql_ok(&format!("{restore} REVIVE ACCOUNTS")).await;
        check(&server.start_again().await, &credentials, true).await;
    }
}

#[tokio::test]
async fn the_restore_command_keeps_the_revocations_in_the_commit_log() {
    let dir = tempdir().unwrap();
    let (server, source) = (start(dir.path(), &[]).await, dir.path().to_str().unwrap());
    let credentials = set_up(&server).await;
    let time = shipped(&server.session(), "SELECT 1").await;
    revoke(&server, &credentials).await;
    shipped(&server.session(), "SELECT 1").await;
    let copy = restored(&[source, "--time", &time], &Vec::new()).await;
    check(&copy, &credentials, false).await;
}

#[tokio::test]
async fn a_staging_copy_accepts_no_credential_and_runs_no_connector() {
    let (server, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
    let credentials = set_up(&server).await;
    let tokens: Value = sign_in(&server, "kept", OLD).await.json().await.unwrap();
    let receiver = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sql = format!(
        "CREATE TOPIC events; CREATE SINK hook FROM TOPIC events TO WEBHOOK 'http://{}/hook'
          WITH (SECRET = 'MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz', ALLOW_HTTP = true);
        ALTER USER 'root' SET PASSWORD '{OLD}'",
        receiver.local_addr().unwrap()
    );
    server.sql_ok(&sql).await;
    let root: Value = sign_in(&server, "root", OLD).await.json().await.unwrap();
    let request = server.client().post(format!("{}/v1/api/sql", server.url()));
    let request = request.bearer_auth(root["access_token"].as_str().unwrap());
    let body = json!({"sql": format!("BACKUP DATABASE TO {}", quoted(dir.path()))});
    assert!(
        request
            .json(&body)
            .send()
            .await
            .unwrap()
            .status()
            .is_success()
    );

    let source = [dir.path().to_str().unwrap(), "--without-credentials"];
    let home = tempdir().unwrap();
    let data = home.path().join("data");
    restore(&source, &data, &Vec::new()).await.unwrap();
    let secret = "0123456789".repeat(4);
    let smtp_url = format!("smtps://{}", receiver.local_addr().unwrap());
    let production = vec![
        ("KALAMDB_ROOT_PASSWORD", OLD.to_owned()),
        ("KALAMDB_JWT_SECRET", secret.clone()),
        ("KALAMDB_STORAGE_KEY", secret),
        ("KALAMDB_MAIL_SMTP_URL", smtp_url),
        ("KALAMDB_MAIL_FROM", "app@example.com".to_owned()),
        (
            "KALAMDB_ACCOUNTS_LINK_URL",
            "https://example.com/".to_owned(),
        ),
    ];
    let arguments = ["--port", "0", "--data-dir", data.to_str().unwrap()];
    let error = command(&arguments, &production).await.unwrap_err();
    let settings = "`root.password`, `jwt.secret`, `storage.key`, `mail.smtp_url`:";
    assert!(error.contains(settings), "{error}");

    // The harness sets its own `root.password`.
    std::fs::remove_file(data.join("staging-copy")).unwrap();
    let copy = ServerProcess::start_on(home).await;
    for user in ["root", "kept"] {
        assert_eq!(sign_in(&copy, user, OLD).await.status(), 401, "{user}");
    }
    for token in [
        credentials.kept_key.as_str(),
        tokens["access_token"].as_str().unwrap(),
    ] {
        let request = copy.client().get(format!("{}/v1/api/auth/me", copy.url()));
        assert_eq!(
            request.bearer_auth(token).send().await.unwrap().status(),
            401
        );
    }
    let refreshed = post(&copy, "refresh", &credentials.refresh_token, json!({})).await;
    assert_eq!(refreshed.status(), 401);
    for key in ["jwt-secret", "storage-key"] {
        let read = |of: &ServerProcess| std::fs::read(of.data().join(key)).unwrap();
        assert_ne!(read(&server), read(&copy), "{key}");
    }
    let states = rows(&copy.session(), "SELECT state FROM system.connectors").await;
    assert_eq!(states, json!([["stopped"]]));
    let refresh = format!("RESTORE DATABASE FROM {}", quoted(dir.path()));
    let error = failure(&copy.session(), &refresh, "UNSUPPORTED").await;
    assert!(error.contains("staging copy"), "{error}");

    copy.sql_ok(&format!("ALTER USER 'kept' SET PASSWORD '{NEW}'"))
        .await;
    let copy = copy.start_again().await;
    assert!(sign_in(&copy, "kept", NEW).await.status().is_success());
    let count = "SELECT count(*)::INT FROM all_users('notes')";
    assert_eq!(rows(&copy.session(), count).await, json!([[4]]));
}

#[tokio::test]
async fn a_restore_keeps_the_later_restrictions_of_tables_and_routines() {
    let (server, dir) = (ServerProcess::start(&[]).await, tempdir().unwrap());
    let mut sql = "CREATE USER ada WITH INTERNAL; CREATE FUNCTION f() RETURNS INT RETURN 1;
        GRANT EXECUTE ON FUNCTION f TO user"
        .to_owned();
    for table in [
        "hidden",
        "filtered",
        "changed",
        "migrated",
        "protected",
        "renamed",
        "kept",
    ] {
        sql += &format!(
            "; CREATE SHARED TABLE {table} (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC');
            INSERT INTO {table} (id) VALUES (1), (2)"
        );
    }
    sql += "; CREATE SHARED TABLE members (name TEXT PRIMARY KEY); CREATE SHARED TABLE docs (id INT PRIMARY KEY);
        CREATE SHARED TABLE opened (id INT PRIMARY KEY); CREATE POLICY p ON migrated USING (id = 1);
        CREATE POLICY p ON renamed USING (id = 1 AND n IS NULL AND NOT EXISTS (SELECT 1 FROM members WHERE name = CURRENT_USER()))
            WITH (security_invoker = false);
        CREATE POLICY p ON docs USING (EXISTS (SELECT 1 FROM members WHERE name = CURRENT_USER()))";
    server.sql_ok(&sql).await;
    let source = quoted(dir.path());
    back_up(&server.session(), &source).await;
    let restrict = "ALTER TABLE hidden SET ACCESS LEVEL PRIVATE; CREATE POLICY p ON filtered USING (id = 2);
        ALTER TABLE changed ADD COLUMN is_shown BOOLEAN; CREATE POLICY p ON changed USING (is_shown);
        ALTER TABLE migrated ADD COLUMN is_shown BOOLEAN; CREATE POLICY q ON migrated AS RESTRICTIVE USING (is_shown);
        CREATE POLICY p ON opened USING (true);
        ALTER TABLE renamed RENAME n TO amount; ALTER TABLE members RENAME TO people;
        REVOKE UPDATE (n) ON protected FROM user; REVOKE EXECUTE ON FUNCTION f FROM user; DELETE FROM filtered";
    let restore = format!("{restrict}; RESTORE DATABASE FROM {source}");
    let response = server.sql_ok(&restore).await.to_string();
    for warning in [
        "policies read `default.members`",
        "`default.changed` is closed to users",
        "`default.migrated` is closed to users",
        "run DROP POLICY closed_by_restore ON ",
    ] {
        assert!(response.contains(warning), "{response}");
    }
    let server = server.start_again().await;
    for (sql, expected) in [
        ("SELECT id FROM kept ORDER BY id", json!([[1], [2]])),
        ("SELECT id FROM filtered", json!([[2]])),
        ("SELECT id FROM renamed", json!([[1]])),
        ("SELECT id FROM changed", json!([])),
        ("SELECT id FROM migrated", json!([])),
    ] {
        let sql = format!("EXECUTE AS USER 'ada' ({sql})");
        assert_eq!(rows(&server.session(), &sql).await, expected, "{sql}");
    }
    server
        .sql_ok("DROP POLICY closed_by_restore ON migrated")
        .await;
    let read = "EXECUTE AS USER 'ada' (SELECT id FROM migrated)";
    assert_eq!(rows(&server.session(), read).await, json!([[1]]));
    for (sql, code) in [
        ("SELECT id FROM hidden", "TABLE_NOT_FOUND"),
        ("SELECT id FROM opened", "TABLE_NOT_FOUND"),
        ("UPDATE protected SET n = 1", "PERMISSION_DENIED"),
        ("SELECT f()", "PERMISSION_DENIED"),
    ] {
        let response = server.sql(&format!("EXECUTE AS USER 'ada' ({sql})")).await;
        assert_eq!(response["error"]["code"], code, "{sql}");
    }
}
