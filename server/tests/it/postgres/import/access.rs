//! After an import, no user can read or write more than on PostgreSQL, and ordinary schemas open without a review.

use kalam_testkit::by_form;

use super::{SUPABASE, Source, assert_reports, outcome, sign_in, user};
use crate::harness::TestNode;
use crate::harness::postgres_server::ROOT;
use crate::postgres::connect;
use crate::text_generator::SeededRng;

/// Returns the common schema and the cases.
fn guards() -> (&'static str, Vec<&'static str>) {
    let (base, cases) = include_str!("guards.sql").split_once("\n\n").unwrap();
    (base, cases.split("\n\n").collect())
}

/// Imports all cases, each in its own schemas, and compares what a banned user and another user can do.
async fn check(cases: &[impl AsRef<str>]) {
    let names = regex::Regex::new(r"\b(app|hidden)(\b|_)").unwrap();
    let cases = Vec::from_iter(cases.iter().enumerate().map(|(at, case)| {
        let sql = format!("{}\n{}\n", guards().0, case.as_ref());
        names
            .replace_all(&sql, format!("${{1}}{at}$2"))
            .into_owned()
    }));
    let source = Source::start(&[SUPABASE, &cases.concat()].concat()).await;
    let node = TestNode::start().await;
    let exposed = Vec::from_iter((0..cases.len()).map(|at| format!("app{at}"))).join(",");
    let is_open = |case: &String| !case.contains("\n-- closed") && !case.contains("\n-- random");
    let code = i32::from(!cases.iter().all(is_open));
    let output = source
        .import(&node, &["--exposed-schemas", &exposed], code)
        .await;
    for number in 1..=2 {
        let client = sign_in(&node, &user(number), &format!("old{number}"))
            .await
            .unwrap();
        source.run(&format!("SET ROLE '{}'", user(number))).await;
        for case in &cases {
            for sql in case
                .lines()
                .filter_map(|line| line.strip_prefix("-- try: "))
            {
                let sql = sql
                    .replace("{n}", &number.to_string())
                    .replace("{user}", &format!("'{}'", user(number)));
                let found = outcome(&client, &sql).await;
                let has_effect = found.as_ref().is_ok_and(|lines| *lines != ["0"]);
                if sql.contains("hidden") {
                    assert!(!has_effect, "{sql}\n{case}");
                } else if has_effect || is_open(case) {
                    assert_eq!(found, outcome(&source.client, &sql).await, "{sql}\n{case}");
                }
            }
        }
    }
    for case in cases.iter().filter(|case| !case.contains("\n-- random")) {
        assert_reports(
            &output,
            case.lines()
                .filter_map(|line| line.strip_prefix("-- closed: ")),
        );
    }
    if code == 1 {
        let script = std::fs::read_to_string(source.directory().join("kalam-import-review.sql"));
        let (script, root) = (script.unwrap(), connect(&node, ROOT).await);
        let lines = cases
            .iter()
            .filter(|case| !case.contains("\n-- random"))
            .flat_map(|case| case.lines());
        assert_reports(
            &script,
            lines.filter_map(|line| line.strip_prefix("-- review: ")),
        );
        // An administrator repeats the script after correcting a statement.
        for _ in 0..2 {
            root.batch_execute(&script).await.unwrap();
        }
    }
}

/// Returns a ban that is checked through a random chain of views and functions.
fn random_guard(rng: &mut SeededRng) -> String {
    let mut sql = rng.pick(&[
        "",
        "ALTER TABLE app.bans ENABLE ROW LEVEL SECURITY;",
        "ALTER TABLE app.bans ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON app.bans USING (who = auth.uid());",
        "REVOKE ALL ON app.bans FROM authenticated;",
    ]).to_owned();
    let (schemas, securities) = (["app", "app", "hidden"], ["INVOKER", "DEFINER"]);
    let mut list = "app.bans".to_owned();
    for level in 0..rng.pick(&[0, 0, 1, 2]) {
        let (name, is_invoker) = (format!("{}.v{level}", rng.pick(&schemas)), rng.one_in(2));
        sql += &format!(
            "\nCREATE VIEW {name} WITH (security_invoker = {is_invoker}) AS TABLE {list};\n-- try: SELECT * FROM {name}\n"
        );
        match rng.below(8) {
            0 => sql += &format!("REVOKE ALL ON {name} FROM authenticated;"),
            1 => sql += &format!("ALTER VIEW {name} OWNER TO anon;"),
            _ => {}
        }
        list = name;
    }
    let mut test = format!("EXISTS (SELECT 1 FROM {list} WHERE who = auth.uid())");
    for level in 0..rng.below(3) {
        let (name, security) = (
            format!("{}.f{level}()", rng.pick(&schemas)),
            rng.pick(&securities),
        );
        let body = match rng.below(3) {
            0 => format!("RETURN {test}"),
            1 => format!("LANGUAGE plpgsql AS 'BEGIN RETURN {test}; END'"),
            _ => format!(
                "LANGUAGE sql SET search_path = hidden, app AS 'SELECT {}'",
                test.replace("app.", "")
            ),
        };
        sql += &format!(
            "\nCREATE FUNCTION {name} RETURNS boolean SECURITY {security} {body};\n-- try: SELECT {name}\n"
        );
        match rng.below(8) {
            0 => sql += &format!("REVOKE ALL ON FUNCTION {name} FROM PUBLIC;"),
            1 => sql += &format!("ALTER FUNCTION {name} OWNER TO authenticated;"),
            _ => {}
        }
        test = name;
    }
    let (security, table) = (rng.pick(&securities), rng.pick(&["posts", "posts", "part"]));
    let guard = match rng.below(4) {
        0 => format!("CREATE POLICY guard ON app.posts AS RESTRICTIVE USING (NOT {test});"),
        1 => format!("CREATE VIEW app.guard AS SELECT id FROM app.rooms WHERE NOT {test};\n-- try: SELECT * FROM app.guard ORDER BY id"),
        2 => format!(
            "CREATE FUNCTION app.guard(n int) RETURNS int LANGUAGE plpgsql SECURITY {security} AS $$ BEGIN
               IF {test} THEN RAISE 'no'; END IF; INSERT INTO app.posts VALUES (n, 2, auth.uid(), 'spam'); RETURN n;
             END $$;\n-- try: SELECT app.guard(2{{n}})"
        ),
        _ => format!(
            "CREATE FUNCTION app.guard() RETURNS trigger LANGUAGE plpgsql SECURITY {security} AS $$ BEGIN
               IF {test} THEN RAISE 'no'; END IF; IF TG_OP = 'DELETE' THEN RETURN OLD; END IF; RETURN NEW;
             END $$;
             CREATE TRIGGER guard BEFORE INSERT OR UPDATE OR DELETE ON app.{table} FOR EACH ROW EXECUTE FUNCTION app.guard();
             ALTER TABLE app.posts ADD FOREIGN KEY (room) REFERENCES app.rooms ON DELETE CASCADE;"
        ),
    };
    format!("-- random\n{sql}\n{guard}\n")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_policies_open_without_a_review() {
    let mut cases = guards().1;
    cases.retain(|case| case.starts_with("-- open"));
    check(&[cases.join("\n")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_functions_of_the_schema_extensions_open_without_a_review() {
    check(&[r#"-- open
CREATE EXTENSION "uuid-ossp" SCHEMA extensions;
GRANT USAGE ON SCHEMA extensions TO authenticated;
CREATE TABLE app.invitations (
  id text PRIMARY KEY DEFAULT extensions.uuid_generate_v4()::text, token text DEFAULT encode(extensions.gen_random_bytes(16), 'hex'),
  hash text GENERATED ALWAYS AS (encode(extensions.digest(token, 'sha256'), 'hex')) STORED);
INSERT INTO app.invitations DEFAULT VALUES;
CREATE FUNCTION app.invite(word text) RETURNS text LANGUAGE plpgsql SET search_path = app, extensions AS $$ BEGIN
  INSERT INTO invitations VALUES (extensions.uuid_generate_v4(), encode(gen_random_bytes(8), 'hex'));
  RETURN encode(extensions.digest(word, 'sha1'), 'hex');
END $$;
-- try: INSERT INTO app.invitations DEFAULT VALUES RETURNING length(id), length(token), length(hash)
-- try: SELECT app.invite('uuid_generate_v4()')
-- try: SELECT count(DISTINCT hash), sum(length(token)) FROM app.invitations"#])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn each_guard_works_or_closes_what_depends_on_it() {
    check(&guards().1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn random_guards_never_allow_more_than_in_postgres() {
    for seed in 0..by_form(1, 8, 500) {
        let mut rng = SeededRng::seeded(seed);
        let cases = (0..25).map(|_| {
            let others = guards().1.into_iter().filter(|_| rng.one_in(20));
            Vec::from_iter(others).join("\n") + "\n" + &random_guard(&mut rng)
        });
        check(&Vec::from_iter(cases)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_unknown_setting_or_kind_of_object_closes_everything() {
    for case in [
        "-- closed: access to app.rooms: the table is closed to users, because the setting pgrst.db_pre_request
         CREATE ROLE authenticator; ALTER ROLE authenticator SET pgrst.db_pre_request = 'check_request';",
        "-- closed: access to app.rooms: the table is closed to users, because the operator
         CREATE OPERATOR app.= (FUNCTION = textne, LEFTARG = text, RIGHTARG = text);",
    ] {
        check(&[case]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn users_cannot_update_a_column_that_is_always_an_identity() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source.run(
        "CREATE TABLE invoices (id int PRIMARY KEY, number bigint GENERATED ALWAYS AS IDENTITY, note text);
         INSERT INTO invoices VALUES (1); GRANT ALL ON invoices TO authenticated",
    ).await;
    source.import(&node, &[], 0).await;
    let client = sign_in(&node, &user(1), "old1").await.unwrap();
    let allowed = outcome(&client, "UPDATE invoices SET note = 'paid'").await;
    assert_eq!(allowed.unwrap(), ["1"]);
    let denied = outcome(&client, "UPDATE invoices SET number = 7").await;
    assert_eq!(denied.unwrap_err(), "428C9");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_imported_list_of_bans_cannot_be_hidden() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source.run(
        "CREATE TABLE bans (usr uuid PRIMARY KEY); CREATE TABLE docs (id int PRIMARY KEY);
         ALTER TABLE bans ENABLE ROW LEVEL SECURITY; ALTER TABLE docs ENABLE ROW LEVEL SECURITY;
         CREATE POLICY own ON bans USING (usr = auth.uid());
         CREATE POLICY unbanned ON docs USING (NOT EXISTS (SELECT 1 FROM bans WHERE usr = auth.uid()));
         GRANT ALL ON bans, docs TO authenticated",
    ).await;
    source.import(&node, &[], 0).await;
    let mut root = crate::harness::PgClient::open(&node, "root").await;
    let response = root
        .sql("ALTER POLICY own ON bans USING (false)")
        .await
        .to_string();
    assert!(response.contains("unbanned"), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_ban_holds_while_tables_that_read_each_other_are_opened() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    let name = user(9);
    source.run(&format!(
        "CREATE TABLE zbans (usr uuid PRIMARY KEY, doc int); CREATE TABLE docs (id int PRIMARY KEY);
         INSERT INTO zbans VALUES ('{name}', 1); INSERT INTO docs VALUES (1);
         ALTER TABLE zbans ENABLE ROW LEVEL SECURITY; ALTER TABLE docs ENABLE ROW LEVEL SECURITY;
         CREATE POLICY own ON zbans FOR SELECT USING (usr = auth.uid());
         CREATE POLICY known ON zbans FOR INSERT WITH CHECK (doc IN (SELECT id FROM docs));
         CREATE POLICY unbanned ON docs FOR SELECT USING (NOT EXISTS (SELECT 1 FROM zbans WHERE usr = auth.uid()));
         GRANT ALL ON zbans, docs TO authenticated"
    )).await;
    node.create_user(&name, "user").await;
    let banned = connect(&node, &name).await;
    let reading = async {
        loop {
            match outcome(&banned, "SELECT id FROM docs").await {
                Ok(lines) if lines != ["0"] => break lines,
                _ => tokio::time::sleep(std::time::Duration::from_millis(1)).await,
            }
        }
    };
    tokio::select! {
        _ = source.import(&node, &[], 0) => {}
        lines = reading => panic!("the banned user has read {lines:?}"),
    }
    let other = sign_in(&node, &user(1), "old1").await.unwrap();
    let found = outcome(&other, "SELECT id FROM docs").await;
    assert_eq!(found.unwrap(), ["1", "1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_review_script_opens_a_table_only_with_its_list_of_bans() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source.run(
        "CREATE TABLE zbans (usr uuid PRIMARY KEY); CREATE TABLE docs (id int PRIMARY KEY); INSERT INTO docs VALUES (1);
         ALTER TABLE zbans ENABLE ROW LEVEL SECURITY; ALTER TABLE docs ENABLE ROW LEVEL SECURITY;
         CREATE POLICY own ON zbans USING (usr = auth.uid());
         CREATE POLICY unknown ON zbans FOR SELECT USING (current_user = 'anon');
         CREATE POLICY unbanned ON docs USING (NOT EXISTS (SELECT 1 FROM zbans WHERE usr = auth.uid()));
         GRANT ALL ON zbans, docs TO authenticated",
    ).await;
    source.import(&node, &[], 1).await;
    let script = std::fs::read_to_string(source.directory().join("kalam-import-review.sql"));
    let script = script.unwrap();
    let opening = "DROP POLICY IF EXISTS \"Closed by kalam import\" ON public.zbans;";
    let partial = node.sql(ROOT, &script.replace(opening, "")).await;
    assert_reports(&partial.to_string(), ["can hide rows"]);
    let client = sign_in(&node, &user(1), "old1").await.unwrap();
    let docs = async || outcome(&client, "SELECT id FROM docs").await.unwrap();
    assert_eq!(docs().await, ["0"]);
    node.sql_ok(ROOT, &script).await;
    assert_eq!(docs().await, ["1", "1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_import_resumes_after_protecting_its_policies_and_reports_each_scan_once() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source.run(
        "CREATE TABLE bans (usr uuid PRIMARY KEY); CREATE TABLE docs (id int PRIMARY KEY); CREATE TABLE notes (doc int PRIMARY KEY);
         ALTER TABLE bans ENABLE ROW LEVEL SECURITY; ALTER TABLE docs ENABLE ROW LEVEL SECURITY; ALTER TABLE notes ENABLE ROW LEVEL SECURITY;
         CREATE POLICY own ON bans USING (usr = auth.uid());
         CREATE POLICY allow ON docs USING (true);
         CREATE POLICY unbanned ON docs AS RESTRICTIVE USING (NOT EXISTS (SELECT 1 FROM bans WHERE usr = auth.uid()));
         CREATE POLICY child ON notes USING (doc IN (SELECT id FROM docs));
         CREATE VIEW closed AS TABLE docs; GRANT ALL ON bans, docs, notes, closed TO authenticated",
    ).await;
    // A dangling link stops the import just before it removes its progress record.
    let script = source.directory().join("kalam-import-review.sql");
    std::os::unix::fs::symlink("missing", &script).unwrap();
    assert_reports(&source.import(&node, &[], 1).await, ["cannot write"]);
    let hiding = "ALTER POLICY own ON bans USING (false)";
    assert_reports(&node.sql(ROOT, hiding).await.to_string(), ["unbanned"]);
    std::fs::remove_file(script).unwrap();
    let output = source.import(&node, &[], 1).await;
    assert_reports(&output, ["imported 3 tables", "policy 'child' on"]);
    assert_eq!(output.matches("scans its table").count(), 1, "{output}");
    assert_reports(&node.sql(ROOT, hiding).await.to_string(), ["unbanned"]);
}
