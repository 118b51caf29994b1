//! A rule that is not imported closes only the commands to which it applies, and does not fail the writes of administrators.

use super::{SUPABASE, Source, assert_reports, outcome, sign_in, user};
use crate::harness::TestNode;
use crate::harness::postgres_server::ROOT;
use crate::postgres::connect;

/// `archive` is valid in itself, but calls a function that is not.
const NOTES: &str = "
    CREATE TABLE folders AS SELECT 1 AS id; ALTER TABLE folders ADD PRIMARY KEY (id);
    CREATE TABLE notes (id int PRIMARY KEY, folder int REFERENCES folders ON DELETE CASCADE);
    INSERT INTO notes VALUES (1, 1), (2, 1);
    CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT missing FROM public.notes); END';
    CREATE FUNCTION archive() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.broken(); RETURN OLD; END';
    CREATE TRIGGER archive BEFORE DELETE ON notes FOR EACH ROW EXECUTE FUNCTION archive();";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_trigger_closes_only_its_commands_and_is_dropped() {
    let (source, node) = (Source::start(SUPABASE).await, TestNode::start().await);
    source.run(NOTES).await;
    source.run(
        "CREATE FUNCTION total() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS 'SELECT count(*) FROM public.notes';
         CREATE FUNCTION clear() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM public.folders';
         CREATE TABLE slots (id int PRIMARY KEY, EXCLUDE (id WITH =)); INSERT INTO slots VALUES (1);
         CREATE TABLE posts (id int PRIMARY KEY); CREATE VIEW secret AS TABLE slots;
         CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS 'BEGIN PERFORM 1 FROM public.secret; RETURN NEW; END';
         CREATE TRIGGER look BEFORE INSERT ON posts FOR EACH ROW EXECUTE FUNCTION look();
         GRANT ALL ON folders, notes, slots, posts TO authenticated",
    ).await;
    assert_reports(
        &source.import(&node, &[], 1).await,
        [
            "not imported: trigger archive on public.notes: it runs the function public.broken, which is not imported",
            "not imported: trigger look on public.posts: it runs the function public.look, which is not imported",
            "not imported: access to DELETE on public.notes: the command is closed to users",
            "not imported: access to DELETE on public.folders: the command is closed to users",
        ],
    );
    let client = sign_in(&node, &user(1), "old1").await.unwrap();
    for (sql, expected) in [
        ("SELECT id FROM notes ORDER BY id", "1 2 2"),
        ("INSERT INTO notes VALUES (3, 1)", "1"),
        ("UPDATE notes SET folder = NULL WHERE id = 3", "1"),
        ("DELETE FROM notes", "0"),
        ("DELETE FROM folders", "0"),
        ("INSERT INTO folders VALUES (2)", "1"),
        ("SELECT total()", "3 1"),
        ("CALL clear()", "42501"),
        ("INSERT INTO slots VALUES (2)", "42501"),
        ("UPDATE slots SET id = 2", "0"),
        ("DELETE FROM slots RETURNING id", "1 1"),
        ("INSERT INTO posts VALUES (1)", "42501"),
    ] {
        let found = outcome(&client, sql).await;
        let found = found.map_or_else(|code| code, |lines| lines.join(" "));
        assert_eq!(found, expected, "{sql}");
    }
    let root = connect(&node, ROOT).await;
    for sql in [
        "DELETE FROM notes WHERE id = 1",
        "INSERT INTO posts VALUES (1)",
    ] {
        assert_eq!(outcome(&root, sql).await.unwrap(), ["1"], "{sql}");
    }

    let repair = "CREATE OR REPLACE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE EXCEPTION 'kept'; END $$";
    root.batch_execute(repair).await.unwrap();
    let script = std::fs::read_to_string(source.directory().join("kalam-import-review.sql"));
    root.batch_execute(&script.unwrap()).await.unwrap();
    let fired = outcome(&client, "DELETE FROM notes").await;
    assert_eq!(fired.unwrap_err(), "P0001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_trigger_is_also_dropped_if_the_source_has_no_role_for_users() {
    let (source, node) = (Source::start(NOTES).await, TestNode::start().await);
    assert_reports(
        &source.import(&node, &[], 1).await,
        ["not imported: trigger archive on public.notes"],
    );
    let deleted = outcome(&connect(&node, ROOT).await, "DELETE FROM folders").await;
    assert_eq!(deleted.unwrap(), ["1"]);
}
