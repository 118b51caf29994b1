CREATE TABLE posts (id int PRIMARY KEY, title text) WITH (fillfactor = 70)
CREATE TABLE tags (id int PRIMARY KEY, post int REFERENCES posts ON DELETE CASCADE, name text)
CREATE INDEX by_post ON tags (post)
CREATE INDEX ON posts USING gin (to_tsvector('simple', title))
CREATE FUNCTION total(extra int) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) + coalesce(extra, 0) FROM tags'
-- rejected
ALTER FUNCTION total(text) STRICT
-- random
INSERT INTO posts VALUES ({n}, '{w} {w} {w}')
INSERT INTO tags SELECT * FROM jsonb_to_recordset('[{"id": {n}, "post": {n}, "name": "{w}"}, {"id": 1{n}}]') AS r (id int, post int, name text) ON CONFLICT DO NOTHING
DELETE FROM posts WHERE id = {n}
DO $$ BEGIN EXECUTE format('UPDATE %I SET title = $1 WHERE id = $2', 'posts') USING '{w}', {n};END $$
SELECT id, ARRAY(SELECT name FROM tags WHERE post = posts.id ORDER BY name, id) FROM posts ORDER BY id
SELECT id FROM posts WHERE id = ANY (ARRAY(SELECT post FROM tags WHERE name <> '{w}')) ORDER BY id
SELECT id, ts_rank(to_tsvector('simple', title), to_tsquery('simple', '{w}')) FROM posts WHERE to_tsvector('simple', title) @@ websearch_to_tsquery('simple', '{w} -{w}') ORDER BY id
SELECT total(NULL), total({n})
ALTER FUNCTION total STRICT
ALTER FUNCTION total CALLED ON NULL INPUT
ALTER TABLE IF EXISTS missing ADD COLUMN n int
ALTER TABLE IF EXISTS tags SET (autovacuum_enabled = false)
DROP INDEX by_post
CREATE INDEX IF NOT EXISTS by_post ON tags (post)
ANALYZE tags
-- state
SELECT * FROM posts ORDER BY id
SELECT * FROM tags ORDER BY id
-- compared
SELECT conname FROM pg_constraint WHERE contype = 'f'
