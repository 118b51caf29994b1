-- Names that belong to both a variable and a column, and the types of assigned fields.
CREATE TABLE tasks (id int PRIMARY KEY, team int);
CREATE TABLE notes (id int PRIMARY KEY, task int);
INSERT INTO tasks VALUES (1, 10), (2, 20), (3, 20);
INSERT INTO notes VALUES (1, 1), (2, 2), (3, 3), (4, 3);

CREATE FUNCTION f(id int) RETURNS void LANGUAGE sql AS $$ DELETE FROM notes f WHERE f.id = 1 $$;
SELECT f(1);
SELECT id FROM notes ORDER BY id;
CREATE VIEW open_tasks AS SELECT * FROM tasks;
CREATE FUNCTION clear(team int) RETURNS void LANGUAGE sql AS $$
  DELETE FROM notes WHERE task IN (SELECT id FROM open_tasks WHERE team = $1) $$;
SELECT clear(10);
SELECT id FROM notes ORDER BY id;
CREATE TABLE members (id int PRIMARY KEY, org int);
INSERT INTO members VALUES (1, 1), (2, 2);
CREATE FUNCTION members(org int) RETURNS SETOF int LANGUAGE sql AS $$ SELECT id FROM members WHERE members.org = $1 $$;
SELECT * FROM members(2);

-- An alias that is named like a label, a record or OLD.
CREATE FUNCTION by_label() RETURNS bigint LANGUAGE plpgsql AS $$
<<t>> DECLARE id int := 1; BEGIN RETURN (SELECT count(*) FROM tasks t WHERE t.id = 1); END $$;
SELECT by_label(); -- error 42702
CREATE FUNCTION by_record() RETURNS SETOF tasks LANGUAGE plpgsql AS $$
DECLARE t tasks; BEGIN RETURN QUERY SELECT t.* FROM tasks t; END $$;
SELECT * FROM by_record(); -- error 42702
CREATE FUNCTION by_record_column() RETURNS SETOF tasks LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE t tasks; BEGIN RETURN QUERY SELECT t.* FROM tasks t WHERE t.team = 20 ORDER BY t.id; END $$;
SELECT * FROM by_record_column();
CREATE FUNCTION drop_notes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN DELETE FROM notes AS old WHERE old.id = 2; RETURN NULL; END $$;
CREATE TRIGGER drop_notes AFTER DELETE ON members FOR EACH ROW EXECUTE FUNCTION drop_notes();
DELETE FROM members WHERE id = 2; -- error 42702
CREATE FUNCTION whole_row(t int) RETURNS SETOF jsonb LANGUAGE sql AS $$ SELECT to_jsonb(t) FROM tasks t WHERE id = $1 $$;
SELECT * FROM whole_row(1);

-- Result columns.
CREATE FUNCTION by_cast(team text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN RETURN (SELECT count(*) FROM (SELECT t.team::text FROM tasks t) s WHERE team = '10'); END $$;
SELECT by_cast('10'); -- error 42702
CREATE FUNCTION teams(n int) RETURNS SETOF int LANGUAGE sql AS $$ SELECT DISTINCT ON (n) team AS n FROM tasks ORDER BY n $$;
SELECT * FROM teams(1);
CREATE FUNCTION outputs() RETURNS TABLE (team int) LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT team FROM open_tasks; END $$;
SELECT * FROM outputs(); -- error 42702
CREATE FUNCTION hidden_output() RETURNS TABLE (n int) LANGUAGE plpgsql AS $$
BEGIN n := 7; FOR n IN 1..2 LOOP RETURN NEXT; END LOOP; END $$;
SELECT * FROM hidden_output();

-- Relations that change after the routine was compiled.
CREATE FUNCTION with_size(size int) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM notes WHERE size = 1 $$;
SELECT with_size(1);
ALTER TABLE notes ADD COLUMN size int DEFAULT 2;
SELECT with_size(1);
DO $$ DECLARE id int := 1; BEGIN
  CREATE TABLE IF NOT EXISTS fresh (id int PRIMARY KEY);
  DELETE FROM fresh WHERE id = 1;
END $$; -- error 42702
DO $$ DECLARE wanted int := 1; BEGIN
  CREATE TABLE later (id int PRIMARY KEY);
  INSERT INTO later VALUES (1), (2);
  DELETE FROM later WHERE id = wanted;
END $$;
SELECT * FROM later;
DO $$ DECLARE relname text := 'x'; BEGIN
  IF EXISTS (SELECT 1 FROM pg_class WHERE relname = 'x') THEN RAISE 'found'; END IF;
END $$; -- error 42702
DO $$ DECLARE wanted text := 'later'; BEGIN
  IF EXISTS (SELECT 1 FROM pg_class WHERE relname = wanted) THEN RAISE NOTICE 'found'; END IF;
END $$;

-- An assignment follows the column's type.
CREATE TABLE events (id int PRIMARY KEY, at timestamp(3), place text);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE whole events.at%TYPE := '2024-01-02 03:04:05.6789';
BEGIN
  NEW.at := '2024-01-02 03:04:05.123789';
  RAISE NOTICE '% %', NEW.at, whole;
  NEW.place := TG_TABLE_SCHEMA;
  RETURN NEW;
END $$;
CREATE TRIGGER stamp BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION stamp();
INSERT INTO events (id) VALUES (1) RETURNING at, place;
CREATE TABLE public.stamped (id int PRIMARY KEY, at timestamp(3), place text);
CREATE TRIGGER stamp BEFORE INSERT ON public.stamped FOR EACH ROW EXECUTE FUNCTION stamp();
INSERT INTO public.stamped (id) VALUES (1) RETURNING at, place;

-- The elements of an array, also after an assignment and outside its bounds.
CREATE TABLE lists (id int PRIMARY KEY, v int[], words text[]);
INSERT INTO lists VALUES (1, '{3,1,2}', '{a,NULL,c}'), (2, '{}', NULL);
CREATE FUNCTION elements(wanted int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE r record; v lists.v%TYPE; zero int := 0; nothing int; result text;
BEGIN
  SELECT * INTO r FROM lists WHERE id = wanted;
  v := r.v;
  result := concat_ws(',', v[1], v[zero], v[zero - 1], v[nothing], v[v[1]], v[4], r.words[2], r.words[zero + 3], cardinality(v),
    array_length(r.words, 1), CASE WHEN zero <> 0 THEN v[1 / zero] END);
  v := '{9}';
  r.words := '{z}';
  RETURN concat_ws(';', result, v[1], r.words[1], (SELECT count(*) FROM tasks WHERE id + 8 = v[1]), (SELECT max(v[id]) FROM tasks));
END $$;
SELECT elements(1);
SELECT elements(2);
INSERT INTO lists (id, v) SELECT 3, array_agg(n::int) FROM generate_series(1, 10000) n;
CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE v lists.v%TYPE; i int := 1; total bigint := 0;
BEGIN
  SELECT l.v INTO v FROM lists l WHERE id = 3;
  WHILE i <= cardinality(v) LOOP total := total + v[i]; i := i + 1; END LOOP;
  RETURN total;
END $$;
SELECT total();
