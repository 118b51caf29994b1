//! The users of Supabase, and the triggers on their table.

use serde_json::{Value, json};

use super::{SUPABASE, Source, assert_reports, outcome, sign_in, user};
use crate::harness::postgres_server::ROOT;
use crate::harness::{TestNode, eventually, login};
use crate::postgres::connect;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn restricted_users_are_locked_and_those_without_a_hash_get_a_reset_mail() {
    let source = Source::start(SUPABASE).await;
    source.run(
        "ALTER TABLE auth.users ADD role text DEFAULT 'authenticated', ADD deleted_at timestamptz, ADD is_sso_user boolean;
         CREATE TABLE auth.mfa_factors AS SELECT id AS user_id, 'verified' AS status FROM auth.users WHERE email ^@ 'user1';
         UPDATE auth.users SET role = 'anon' WHERE email ^@ 'user2';
         UPDATE auth.users SET encrypted_password = NULL WHERE email ^@ 'user3';
         UPDATE auth.users SET encrypted_password = '$argon2id$v=19$m=16,t=2,p=1$c2FsdHNhbHQ$aGFzaA' WHERE email ^@ 'user4';
         UPDATE auth.users SET deleted_at = now(), email = md5(email) WHERE email ^@ 'user5';
         INSERT INTO auth.users (id, email, email_confirmed_at, is_sso_user) VALUES (md5('a')::uuid, 'User3@example.com', now(), true)",
    ).await;
    let mailbox = tempfile::tempdir().unwrap();
    let node = TestNode::start_with(&[
        ("KALAMDB_ACCOUNTS_SIGN_UP", "true"),
        ("KALAMDB_ACCOUNTS_SELF_SERVICE", "true"),
        ("KALAMDB_ACCOUNTS_LINK_URL", "https://app.test/"),
        ("KALAMDB_MAIL_DIRECTORY", mailbox.path().to_str().unwrap()),
    ])
    .await;
    assert_reports(
        &source.import(&node, &[], 1).await,
        [
            "1: it is locked, because it has a second factor",
            "2: it is locked, because it has the role anon",
            "single sign-on",
            "and 7 accounts",
            "2 accounts must reset",
            "3 objects not imported",
        ],
    );
    for number in [1, 2, 6, 3, 4] {
        assert!(
            sign_in(&node, &user(number), &format!("old{number}"))
                .await
                .is_none()
        );
        let body = json!({"email": format!("user{number}@example.com")});
        let response = node.post("/v1/api/auth/signup").json(&body).send().await;
        assert_eq!(response.unwrap().status(), 202);
    }
    let mails = eventually("two mails", async || {
        let paths = mailbox
            .path()
            .read_dir()
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let paths = Vec::from_iter(paths.filter(|path| path.extension().unwrap() == "json"));
        (paths.len() >= 2).then_some(paths)
    })
    .await;
    for path in mails {
        let mail: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        assert!(mail["to"] == "user3@example.com" || mail["to"] == "user4@example.com");
        assert_eq!(mail["subject"], "Reset your password");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trigger_on_the_users_runs_at_the_first_sign_in_of_a_new_account() {
    let source = Source::start(SUPABASE).await;
    source.run(
        "ALTER TABLE auth.users ADD raw_user_meta_data jsonb, ADD created_at timestamptz, ADD is_anonymous boolean, ADD role varchar(255), ADD status smallint;
         CREATE TABLE profiles (id uuid PRIMARY KEY REFERENCES auth.users ON DELETE CASCADE, name text NOT NULL);
         CREATE FUNCTION handle_new_user() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = '' AS $$ BEGIN
           INSERT INTO public.profiles VALUES (new.id, coalesce(new.raw_user_meta_data ->> 'name', new.email));
           RETURN new;
         END $$;
         CREATE TRIGGER on_auth_user_created AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION handle_new_user()",
    ).await;
    let node =
        TestNode::start_with(&[("KALAMDB_ACCOUNTS_ON_SIGN_IN", "kalam_auth.on_sign_in")]).await;
    assert_reports(
        &source.import(&node, &[], 0).await,
        ["set accounts.on_sign_in"],
    );
    let (old, new) = (user(1), user(7));
    source
        .run(&format!(
            "INSERT INTO auth.users VALUES ('{new}', 'new@example.com')"
        ))
        .await;
    let creation =
        format!("CREATE USER '{new}' WITH PASSWORD 'a new one' EMAIL 'new@example.com' VERIFIED");
    node.sql_ok(ROOT, &creation).await;
    for (name, password) in [(&old, "old1"), (&new, "a new one"), (&new, "a new one")] {
        login(node.client(), &node.url(), name, password).await;
    }
    let sql = "SELECT * FROM profiles";
    assert_eq!(
        outcome(&connect(&node, ROOT).await, sql).await,
        outcome(&source.client, sql).await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_import_that_resumes_late_notices_new_rows_rules_and_bans() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source
        .run("CREATE TABLE t AS SELECT 1 AS id; CREATE VIEW closed AS TABLE t")
        .await;
    // A dangling link makes the last step fail.
    let script = source.directory().join("kalam-import-review.sql");
    std::os::unix::fs::symlink("missing", &script).unwrap();
    assert_reports(&source.import(&node, &[], 1).await, ["cannot write"]);
    std::fs::remove_file(script).unwrap();
    sign_in(&node, &user(1), "old1").await.unwrap();
    for (change, expected) in [
        ("INSERT INTO t VALUES (2)", "table public.t has changed"),
        (
            "DELETE FROM t WHERE id = 2; ALTER TABLE t ENABLE ROW LEVEL SECURITY",
            "the schema has changed",
        ),
        (
            "ALTER TABLE t DISABLE ROW LEVEL SECURITY; UPDATE auth.users SET banned_until = 'infinity' WHERE email ^@ 'user1'",
            "imported 1 table, 1 row",
        ),
    ] {
        source.run(change).await;
        assert_reports(&source.import(&node, &[], 1).await, [expected]);
    }
    assert!(sign_in(&node, &user(1), "old1").await.is_none());
    sign_in(&node, &user(2), "old2").await.unwrap();
}
