//! Compares the short forms that migrations and ORMs use with PostgreSQL.

use super::import::outcome;
use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT};

const SCRIPT: &str = r#"
CREATE TABLE tags (id serial PRIMARY KEY, post int, name text)
INSERT INTO tags VALUES (1, 1, 'b'), (2, 1, 'a'), (7, 2, NULL)
SELECT ARRAY(SELECT name FROM public.tags ORDER BY id DESC), ARRAY(SELECT id FROM tags WHERE false)
SELECT ARRAY(SELECT DISTINCT post FROM tags ORDER BY 1), ARRAY(SELECT upper(name) FROM tags ORDER BY id LIMIT 2)
SELECT id, ARRAY(SELECT t.name FROM tags t WHERE t.post = tags.id ORDER BY t.name) FROM tags ORDER BY id
SELECT id FROM tags WHERE id = ANY(ARRAY(SELECT post FROM tags)) ORDER BY id
SELECT * FROM jsonb_to_recordset('[{"a": 1, "b": "x", "c": {"d": 1}}, {"a": null, "c": null, "e": 2}]') AS r (a int, b text, c jsonb) ORDER BY a
INSERT INTO tags SELECT * FROM json_to_recordset('[{"id": 8, "post": 3, "name": "c"}]') AS r (id int, post int, name text) RETURNING *
SELECT missing(name) FROM tags
SELECT setval(pg_get_serial_sequence('"tags"','id'), coalesce(max("id"), 1), max("id") IS NOT null) FROM "tags"
INSERT INTO tags (post) VALUES (4) RETURNING id
SELECT setval('tags_id_seq', (SELECT max(id) + 10 FROM tags), false)
INSERT INTO tags (post) VALUES (5) RETURNING id
SELECT setval('tags_id_seq', max(id)) FROM tags WHERE false
DO $$ DECLARE name text; BEGIN FOREACH name IN ARRAY ARRAY['x', 'y'] LOOP EXECUTE format('ALTER TABLE tags ADD COLUMN %I int', name); END LOOP; END $$
DO $$ DECLARE n int; BEGIN EXECUTE 'SELECT count(*) FROM tags WHERE post = $1' INTO STRICT n USING 1; EXECUTE 'UPDATE tags SET x = $1 + id WHERE name = $2' USING n, 'a'; END $$
DO $$ DECLARE n int; BEGIN EXECUTE 'SELECT id FROM tags' INTO STRICT n; END $$
DO $$ BEGIN EXECUTE NULL; END $$
SELECT * FROM tags ORDER BY id
CREATE SCHEMA other
CREATE TABLE other.tags (id int)
CREATE FUNCTION total(extra int) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) + coalesce(extra, 0) FROM tags'
ALTER FUNCTION total(int) SET search_path = other STABLE
SELECT total(NULL)
ALTER FUNCTION total RESET search_path STRICT SECURITY DEFINER
SELECT total(NULL), total(1)
ALTER FUNCTION total(text) STRICT
SELECT id, q FROM tags, plainto_tsquery('simple', 'A') q WHERE to_tsvector('simple', name) @@ q
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_forms_match_postgres_on_hot_and_cold_rows() {
    let mut server = PostgresServer::spawn();
    let postgres = server.connect(ROOT).await;
    let nodes = [
        TestNode::start().await,
        TestNode::start_with(&[("KALAMDB_LIMITS_DIRECT_ROWS_MAX", "0")]).await,
    ];
    let clients = [
        super::connect(&nodes[0], ROOT).await,
        super::connect(&nodes[1], ROOT).await,
    ];
    for sql in SCRIPT.trim().lines() {
        let expected = outcome(&postgres, sql).await;
        for client in &clients {
            assert_eq!(outcome(client, sql).await, expected, "{sql}");
        }
        nodes[1].sql_ok(ROOT, "STORAGE FLUSH ALL IN default").await;
    }
}
