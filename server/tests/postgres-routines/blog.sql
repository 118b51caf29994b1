-- The triggers of a blog: timestamps, slugs, counters, validation and an audit table.
CREATE TABLE posts (id int PRIMARY KEY, title text NOT NULL, slug text NOT NULL UNIQUE CHECK (slug <> ''), status text DEFAULT 'draft',
  comment_count int NOT NULL DEFAULT 0, version int DEFAULT 1, updated_at timestamptz DEFAULT '2001-01-01 00:00:00+00');
CREATE TABLE comments (id int PRIMARY KEY, post int REFERENCES posts ON DELETE CASCADE, body varchar(10), meta jsonb);
CREATE TABLE audit (id bigserial PRIMARY KEY, source text, op text, old_row jsonb, new_row jsonb);

CREATE FUNCTION slugify(value text) RETURNS text AS $$
  SELECT trim(BOTH '-' FROM regexp_replace(lower(value), '[^a-z0-9]+', '-', 'g'));
$$ LANGUAGE sql STRICT IMMUTABLE;
CREATE FUNCTION set_slug() RETURNS trigger AS $$
DECLARE base text := slugify(NEW.title); n int := 1;
BEGIN
  NEW.slug := base;
  WHILE EXISTS (SELECT 1 FROM posts WHERE slug = NEW.slug) LOOP
    n := n + 1;
    NEW.slug := base || '-' || n;
  END LOOP;
  RETURN NEW;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER set_slug BEFORE INSERT ON posts FOR EACH ROW WHEN (NEW.slug IS NULL) EXECUTE FUNCTION set_slug();
create or replace function handle_updated_at() returns trigger as $$
begin
  new.updated_at = timezone('utc'::text, now());
  return new;
end;
$$ language plpgsql;
create trigger updated_at before update on posts for each row execute procedure handle_updated_at();
CREATE FUNCTION bump_version() RETURNS trigger AS $$
BEGIN
  IF NEW IS DISTINCT FROM OLD THEN NEW.version := OLD.version + 1; END IF;
  RETURN NEW;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER bump_version BEFORE UPDATE OF title ON posts FOR EACH ROW EXECUTE FUNCTION bump_version();
CREATE FUNCTION check_transition() RETURNS trigger AS $$
BEGIN
  IF (OLD.status, NEW.status) NOT IN (('draft', 'published'), ('published', 'closed')) THEN
    RAISE EXCEPTION 'Cannot go from % to %', OLD.status, NEW.status USING ERRCODE = 'check_violation';
  END IF;
  RETURN NEW;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER check_transition BEFORE UPDATE ON posts FOR EACH ROW WHEN (OLD.status <> NEW.status) EXECUTE FUNCTION check_transition();
CREATE FUNCTION count_comments() RETURNS trigger AS $$
BEGIN
  IF TG_OP IN ('INSERT', 'UPDATE') THEN UPDATE posts SET comment_count = comment_count + 1 WHERE id = NEW.post; END IF;
  IF (TG_OP <> 'INSERT') THEN UPDATE posts SET comment_count = comment_count - 1 WHERE id = OLD.post; END IF;
  RETURN NULL;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER count_comments AFTER INSERT OR DELETE OR UPDATE OF post ON comments FOR EACH ROW EXECUTE FUNCTION count_comments();
CREATE FUNCTION check_open() RETURNS trigger AS $$
BEGIN
  IF (SELECT status FROM posts WHERE id = NEW.post) = 'closed' THEN RAISE 'Post % is closed', NEW.post; END IF;
  SELECT jsonb_build_object('slug', slug) INTO NEW.meta FROM posts WHERE id = NEW.post;
  NEW.body := replace(NEW.body, '<', '&lt;');
  RETURN NEW;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER check_open BEFORE INSERT ON comments FOR EACH ROW EXECUTE FUNCTION check_open();
CREATE FUNCTION audit_row() RETURNS trigger SECURITY DEFINER AS $$
BEGIN
  INSERT INTO audit (source, op, old_row, new_row)
  VALUES (TG_TABLE_NAME, lower(TG_OP), CASE WHEN TG_OP <> 'INSERT' THEN row_to_json(OLD)::jsonb - 'updated_at' END, to_jsonb(NEW) - 'updated_at');
  RETURN NEW;
END $$ LANGUAGE plpgsql;
CREATE TRIGGER audit AFTER INSERT OR UPDATE OR DELETE ON comments FOR EACH ROW EXECUTE FUNCTION audit_row();
CREATE TRIGGER audit AFTER UPDATE OF comment_count ON posts FOR EACH ROW EXECUTE FUNCTION audit_row();

INSERT INTO posts (id, title) VALUES (1, 'Hello, World!') RETURNING *;
INSERT INTO posts (id, title) VALUES (2, 'hello world') RETURNING slug;
INSERT INTO posts (id, title, slug) VALUES (3, 'Third', 'own') RETURNING slug;
INSERT INTO posts (id, title) VALUES (4, '!!!'); -- error 23514
INSERT INTO posts (id) VALUES (4); -- error 23502
UPDATE posts SET title = title WHERE id = 3 RETURNING version, updated_at = now() AS is_fresh;
UPDATE posts SET title = 'Last', status = 'published' WHERE id = 3 RETURNING version;
UPDATE posts SET status = 'closed' WHERE id >= 2; -- error 23514
UPDATE posts SET status = 'closed' WHERE id = 3;
INSERT INTO comments (id, post, body) VALUES (1, 1, '<b'), (2, 1, NULL), (3, 2, 'c') RETURNING *;
INSERT INTO comments (id, post) VALUES (4, 1), (5, 3); -- error P0001
INSERT INTO comments (id, post) VALUES (4, 9); -- error 23503
INSERT INTO comments (id, post, body) VALUES (4, 1, '<<<'); -- error 22001
UPDATE comments SET post = 2 WHERE id = 1;
INSERT INTO comments (id, post) VALUES (3, 1), (4, 1) ON CONFLICT (id) DO UPDATE SET post = excluded.post;
WITH gone AS (DELETE FROM comments WHERE id = 4 RETURNING id) SELECT * FROM gone;
WITH p AS (INSERT INTO posts (id, title) VALUES (5, 'With') RETURNING id) UPDATE comments SET post = p.id FROM p WHERE comments.id = 2;
BEGIN;
DELETE FROM comments;
SELECT id, comment_count FROM posts ORDER BY id;
ROLLBACK;
DELETE FROM posts WHERE id = 2;
CREATE FUNCTION try_comment(p int) RETURNS text AS $$
BEGIN
  INSERT INTO comments (id, post) VALUES (10, 1);
  INSERT INTO comments (id, post) VALUES (11, p);
  RETURN (SELECT comment_count FROM posts WHERE id = 1);
EXCEPTION WHEN raise_exception THEN RETURN SQLERRM;
END $$ LANGUAGE plpgsql;
SELECT try_comment(3);
SELECT try_comment(1);
SELECT id, status, comment_count, version FROM posts ORDER BY id;
SELECT source, op, old_row, new_row FROM audit ORDER BY id;

CREATE TABLE folders (id int PRIMARY KEY, parent int, size int DEFAULT 0, is_default boolean DEFAULT false);
CREATE TABLE trash (id int PRIMARY KEY, parent int, size int, is_default boolean);
CREATE FUNCTION propagate_size() RETURNS trigger AS $$
BEGIN UPDATE folders SET size = size + NEW.size - OLD.size WHERE id = NEW.parent; RETURN NEW; END $$ LANGUAGE plpgsql;
CREATE TRIGGER propagate_size AFTER UPDATE OF size ON folders FOR EACH ROW EXECUTE FUNCTION propagate_size();
CREATE FUNCTION single_default() RETURNS trigger AS $$
BEGIN UPDATE folders SET is_default = false WHERE id <> NEW.id AND is_default; RETURN NEW; END $$ LANGUAGE plpgsql;
CREATE TRIGGER single_default AFTER INSERT OR UPDATE ON folders FOR EACH ROW WHEN (NEW.is_default) EXECUTE FUNCTION single_default();
CREATE FUNCTION move_to_trash() RETURNS trigger AS $$
BEGIN INSERT INTO trash SELECT OLD.*; DELETE FROM folders WHERE parent = OLD.id; RETURN OLD; END $$ LANGUAGE plpgsql;
CREATE TRIGGER move_to_trash AFTER DELETE ON folders FOR EACH ROW EXECUTE FUNCTION move_to_trash();
INSERT INTO folders VALUES (1, NULL, 0, true), (2, 1, 0, false), (3, 2, 0, false);
UPDATE folders SET size = 5, is_default = true WHERE id = 3 RETURNING *;
UPDATE folders SET size = size + 1;
DELETE FROM folders WHERE id = 2;
SELECT * FROM folders ORDER BY id;
SELECT * FROM trash ORDER BY id;

CREATE TABLE tags (name text PRIMARY KEY, uses int DEFAULT 1);
CREATE FUNCTION normalize_tag() RETURNS trigger AS $$
BEGIN NEW.name := coalesce(lower(NEW.name), 'misc'); RETURN NEW; END $$ LANGUAGE plpgsql;
CREATE TRIGGER normalize_tag BEFORE INSERT ON tags FOR EACH ROW EXECUTE FUNCTION normalize_tag();
CREATE FUNCTION keep_old() RETURNS trigger AS $$ BEGIN RETURN OLD; END $$ LANGUAGE plpgsql;
CREATE TRIGGER keep_old BEFORE UPDATE ON tags FOR EACH ROW WHEN (NEW.uses IS NULL) EXECUTE FUNCTION keep_old();
INSERT INTO tags VALUES ('SQL');
INSERT INTO tags (uses) VALUES (3);
INSERT INTO tags VALUES ('Sql'); -- error 23505
INSERT INTO tags VALUES ('sQL') ON CONFLICT (name) DO UPDATE SET uses = tags.uses + 1;
UPDATE tags SET uses = NULL WHERE name = 'sql' RETURNING *;
SELECT * FROM tags ORDER BY name;
