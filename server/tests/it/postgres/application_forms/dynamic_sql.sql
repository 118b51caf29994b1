CREATE TYPE size AS ENUM ('small', 'large')
CREATE TABLE notes (id int PRIMARY KEY, body text, day date, tenant text DEFAULT current_setting('app.tenant', true), editor text)
CREATE FUNCTION double(n int) RETURNS int LANGUAGE sql AS 'SELECT 2 * n'
CREATE FUNCTION search(field text, value text) RETURNS SETOF notes LANGUAGE plpgsql AS $$ DECLARE query text := format('SELECT * FROM notes WHERE %I >= $1 ORDER BY id', field); BEGIN RETURN QUERY EXECUTE query USING value; IF NOT FOUND THEN RAISE EXCEPTION 'none'; END IF; END $$
CREATE FUNCTION total(ids int[]) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r record; t text := ''; BEGIN FOR r IN EXECUTE 'SELECT id, double($2) AS n FROM notes WHERE id = ANY($1) ORDER BY id' USING ids, 2 LOOP t := t || r.id * r.n; END LOOP; RETURN t; END $$
CREATE FUNCTION put(name text, id int, body text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE n int; d date; BEGIN EXECUTE format('UPDATE %I SET body = %L WHERE id = $1', name, body) USING id; GET DIAGNOSTICS n = ROW_COUNT; IF n = 0 THEN EXECUTE 'INSERT INTO ' || quote_ident(name) || ' (id, body, day) VALUES ($1, $2, $3 + 1) RETURNING day' INTO d USING id, body, DATE '2026-01-31'; END IF; IF body = 'b' THEN RAISE EXCEPTION 'undo'; END IF; RETURN concat(n, d); END $$
CREATE FUNCTION note_editor() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.editor := nullif(current_setting('app.editor', true), ''); RETURN NEW; END $$
CREATE TRIGGER note_editor BEFORE UPDATE ON notes FOR EACH ROW EXECUTE FUNCTION note_editor()
-- rejected
SELECT search('missing', 'a')
SELECT id FROM notes UNION ALL SELECT current_setting('app.missing')::int
-- random
SELECT put('notes', {n}, '{w}')
SELECT * FROM search('body', '{w}')
SELECT total(ARRAY[{n}, {n}])
DELETE FROM notes WHERE id = {n}
SET app.tenant = '{w}'
RESET app.tenant
SELECT set_config('app.editor', '{w}', false)
BEGIN; SET LOCAL app.editor = '{w}'; UPDATE notes SET day = day + 1 WHERE id > {n}; COMMIT
SELECT id FROM notes WHERE tenant = current_setting('app.tenant', true) ORDER BY id
SELECT current_setting('App.Editor', true)
SELECT enum_range(NULL::size), clock_timestamp() >= now(), count(*) FROM notes WHERE day < clock_timestamp() + interval '900 years'
SELECT s FROM unnest(enum_range(NULL::size)) s ORDER BY s DESC
ALTER TYPE size ADD VALUE IF NOT EXISTS '{w}' AFTER 'small'
-- state
SELECT * FROM notes ORDER BY id
-- compared
SET app.tenant = 'x'
SHOW app.tenant
