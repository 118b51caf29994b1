//! Policies whose subqueries apply the random policies of other tables, or bypass them through definer functions.

use kalam_testkit::by_form;

use super::conditions::{Inputs, condition, row_filter};
use super::databases::{Databases, Statement};
use super::statements;
use super::tables::{DOCS, INVITATIONS, MEMBERS, USERS};
use crate::harness::postgres_server::ROOT;
use crate::harness::{RESULT_CACHE, TestNode};
use crate::text_generator::SeededRng;

/// Supabase's functions. In a definer, PostgreSQL's CURRENT_USER would be the owner.
const AUTH_UID: &str = "CREATE SCHEMA auth; GRANT USAGE ON SCHEMA auth TO PUBLIC;
    CREATE FUNCTION auth.uid() RETURNS text LANGUAGE sql AS 'SELECT session_user::text';
    CREATE FUNCTION auth.role() RETURNS text LANGUAGE sql RETURN 'authenticated'";

const SETUP: &str = "CREATE INDEX ON members (user_id); CREATE INDEX ON invitations (guest);
    CREATE OR REPLACE FUNCTION is_member(org_id bigint, admin boolean DEFAULT false) RETURNS boolean
    LANGUAGE sql SECURITY DEFINER AS $$
        SELECT EXISTS (SELECT 1 FROM members docs
            WHERE org_id = is_member.org_id AND user_id = auth.uid() AND (is_admin OR NOT admin))
    $$;
    CREATE OR REPLACE FUNCTION sees_team(team bigint) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
        BEGIN RETURN EXISTS (SELECT 1 FROM members WHERE team_id = team); END
    $$;
    CREATE OR REPLACE FUNCTION has_team(bigint) RETURNS boolean LANGUAGE sql SECURITY DEFINER AS 'SELECT sees_team($1)';
    CREATE OR REPLACE FUNCTION teams(who text) RETURNS SETOF int LANGUAGE sql SECURITY DEFINER
        AS 'SELECT team_id FROM members WHERE user_id = who';
    CREATE OR REPLACE FUNCTION is_colleague(other text, who text) RETURNS boolean LANGUAGE sql SECURITY DEFINER AS $$
        SELECT EXISTS (SELECT 1 FROM members a JOIN members b ON a.org_id = b.org_id WHERE a.user_id = who AND b.user_id = $1)
    $$;
    CREATE OR REPLACE FUNCTION twice(n bigint) RETURNS bigint LANGUAGE sql STRICT RETURN coalesce(n, 1) * 2;
    CREATE POLICY p ON docs USING (org_id IN (SELECT org_id FROM invitations));
    CREATE POLICY p ON invitations USING (guest = auth.uid() OR org_id IN (SELECT org_id FROM members));
    CREATE POLICY p ON members TO public USING (true);
    CREATE POLICY helper ON members USING (is_member(org_id, true))";

const CONDITIONS: [&str; 23] = [
    "org_id IN (SELECT org_id FROM members)",
    "team_id NOT IN (SELECT team_id FROM members)",
    "NOT EXISTS (SELECT 1 FROM members s1 WHERE s1.org_id = docs.org_id AND user_id = author)",
    "org_id IN (SELECT org_id FROM members WHERE user_id = (SELECT auth.uid()))",
    "id IN (SELECT id FROM invitations members WHERE accepted OR org_id = 1)",
    "id NOT IN (SELECT id FROM invitations)",
    "is_member(org_id)",
    "published AND NOT is_member(admin => true, org_id => team_id)",
    "sees_team(team_id)",
    "NOT sees_team(team_id)",
    "has_team(org_id)",
    "team_id IN (SELECT teams(auth.uid()))",
    "twice(team_id + 1) < 5",
    "is_member(org_id) = true AND sees_team(team_id) <> true",
    "is_member(team_id) IS NOT TRUE OR false = (team_id IN (SELECT team_id FROM members))",
    "auth.role() = 'service_role' OR (auth.role() = 'authenticated'::text AND published)",
    "org_id IN (SELECT m.org_id FROM members m WHERE (m.user_id)::text = (auth.uid())::character varying)",
    "id IN (SELECT i.id FROM members m JOIN invitations i ON i.org_id = m.org_id WHERE is_admin)",
    "team_id NOT IN (SELECT team_id FROM invitations i, members m WHERE m.org_id = i.org_id AND NOT accepted)",
    "EXISTS (SELECT m.team_id FROM (members m JOIN invitations i ON ((m.org_id = i.org_id))) WHERE i.id = docs.id AND guest = auth.uid())",
    "NOT EXISTS (SELECT * FROM members a JOIN members b ON b.team_id = a.team_id JOIN invitations ON guest = a.user_id AND accepted
        WHERE a.org_id = docs.org_id AND b.is_admin)",
    "EXISTS (SELECT 1 FROM invitations CROSS JOIN members WHERE accepted AND user_id = author)",
    "is_colleague(author, auth.uid())",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nested_policies_and_functions_match_postgres() {
    let mut databases = Databases::start(vec![TestNode::start_with(&[RESULT_CACHE]).await]).await;
    databases
        .define(&Statement::translated("SELECT 1".to_owned(), AUTH_UID))
        .await;
    for seed in 0..by_form(2, 6, 200) {
        let rng = &mut SeededRng::seeded(seed);
        databases.reset(format!("seed {seed}"), rng).await;
        databases.define(&Statement::verbatim(SETUP)).await;
        // The default mode rejects a negated subquery from which policies hide rows.
        let mode = "ALTER POLICY p ON docs WITH (security_invoker = true)";
        databases
            .define(&Statement::translated(mode.to_owned(), "SELECT 1"))
            .await;
        if seed % 2 == 1 {
            let sql = format!(
                "CREATE POLICY r ON members AS RESTRICTIVE USING ({})",
                row_filter(rng, &MEMBERS)
            );
            databases.define(&Statement::new(sql)).await;
        }
        for outer in CONDITIONS {
            databases
                .define(&Statement::verbatim(&format!(
                    "ALTER POLICY p ON docs USING ({outer})"
                )))
                .await;
            let inner = condition(rng, &MEMBERS, Inputs::Row);
            databases
                .define(&Statement::new(format!(
                    "ALTER POLICY p ON members USING ({inner})"
                )))
                .await;
            compare_after_writes(&mut databases, rng).await;
        }
    }
    databases.stop().await;
}

/// Writes to each table in turn, which must replace the cached policy filters of `docs`.
async fn compare_after_writes(databases: &mut Databases, rng: &mut SeededRng) {
    for (table, rows_max) in [(&DOCS, 20), (&MEMBERS, 3), (&INVITATIONS, 3)] {
        databases
            .compare(ROOT, &statements::fill(rng, table, rows_max))
            .await
            .unwrap();
        let writer = rng.pick(&[ROOT, USERS[0]]);
        databases
            .compare(writer, &statements::write(rng, table).1)
            .await
            .ok();
        for user in USERS {
            databases
                .compare(user, &statements::select_all(&DOCS))
                .await
                .unwrap();
        }
    }
}
