//! The users of Supabase, and the triggers on their table.

use serde_json::{Value, json};

use super::{SUPABASE, Source, assert_reports, outcome, sign_in, user};
use crate::harness::postgres_server::ROOT;
use crate::harness::{TestNode, eventually, login};
use crate::postgres::connect;

const HOOK: (&str, &str) = ("KALAMDB_ACCOUNTS_ON_SIGN_IN", "kalam_auth.on_sign_in");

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
    node.stop().await;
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
    let node = TestNode::start_with(&[HOOK]).await;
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
    node.stop().await;
}

/// Also checks the code that the trigger reaches: a default, another table's trigger, and a function that a policy shares.
async fn check_sign_up_without_a_user<const N: usize>(nodes: [TestNode; N]) {
    let source = Source::start(SUPABASE).await;
    source.run(
        "CREATE TABLE profiles (id uuid PRIMARY KEY, email text, seen uuid, claims text, creator uuid DEFAULT auth.uid());
         CREATE FUNCTION me() RETURNS uuid LANGUAGE sql AS 'SELECT auth.uid()';
         ALTER TABLE profiles ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON profiles USING (id = me());
         GRANT ALL ON profiles TO authenticated;
         CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           IF auth.uid() IS NOT NULL THEN RAISE 'only a sign-up creates a profile'; END IF; RETURN NEW;
         END $$;
         CREATE TRIGGER guard BEFORE INSERT ON profiles FOR EACH ROW EXECUTE FUNCTION guard();
         CREATE FUNCTION sign_up() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
           INSERT INTO public.profiles VALUES (NEW.id, NEW.email, public.me(), coalesce(auth.email(), auth.role(), auth.jwt() ->> 'sub'));
           RETURN NEW;
         END $$;
         CREATE TRIGGER sign_up AFTER INSERT ON auth.users FOR EACH ROW EXECUTE FUNCTION sign_up()",
    ).await;
    source.import(&nodes[0], &[], 0).await;
    let (name, node) = (user(7), &nodes[N - 1]);
    let creation =
        format!("CREATE USER '{name}' WITH PASSWORD 'a new one' EMAIL 'new@example.com' VERIFIED");
    node.sql_ok(ROOT, &creation).await;
    login(node.client(), &node.url(), &name, "a new one").await;
    let client = sign_in(node, &name, "a new one").await.unwrap();
    let profile = format!("{name}|new@example.com|NULL|NULL|NULL");
    assert_eq!(
        outcome(&client, "SELECT * FROM profiles").await.unwrap(),
        [&profile, "1"]
    );
    let guarded = outcome(&client, &format!("INSERT INTO profiles VALUES ('{name}')")).await;
    assert_eq!(guarded.unwrap_err(), "P0001");
    let forged = format!("CALL kalam_auth.on_sign_in('{}', NULL)", user(8));
    assert_eq!(outcome(&client, &forged).await.unwrap_err(), "42501");

    node.sql_ok(ROOT, "ALTER USER kalam_auth SET ROLE user")
        .await;
    let body = json!({"user": name, "password": "a new one"});
    let response = node.post("/v1/api/auth/login").json(&body).send().await;
    let text = response.unwrap().text().await.unwrap();
    assert!(
        text.contains("needs the service account 'kalam_auth'"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trigger_on_the_users_runs_without_a_signed_in_user() {
    check_sign_up_without_a_user([TestNode::start_with(&[HOOK]).await]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_trigger_on_the_users_runs_without_a_signed_in_user_in_a_split_cluster() {
    let settings = [HOOK, ("KALAMDB_CLUSTER_INITIAL_GROUPS", "1")];
    check_sign_up_without_a_user(TestNode::start_cluster(&settings).await).await;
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
