-- Arrays, intervals and FOREACH.
CREATE TYPE mood AS ENUM ('sad', 'fine');
CREATE TABLE items (id int PRIMARY KEY, tags text[], due timestamp);
INSERT INTO items VALUES (1, '{a,"b c"}', '2026-01-01'), (2, NULL, '2026-01-03 01:00'), (3, '{}', NULL);
CREATE FUNCTION total(numbers int[]) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE n int := 7; result bigint := 0;
BEGIN
  FOREACH n IN ARRAY numbers LOOP
    CONTINUE WHEN n IS NULL;
    result := result + n;
  END LOOP;
  RAISE NOTICE '% ends with % after %', numbers, n, FOUND;
  RETURN result;
END $$;
SELECT total(ARRAY[1, NULL, 3]);
SELECT total('{}');
SELECT total($1); -- params ["{4,5}"]
SELECT total(NULL); -- error 22004
SELECT total('{x}'); -- error 22P02
CREATE FUNCTION squares(last int) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE result int[] := '{}';
BEGIN
  FOR i IN 1..last LOOP result := result || i * i; END LOOP;
  result[last + 2] := '0';
  result[1] := -result[2];
  RETURN result;
END $$;
SELECT squares(3);
SELECT total(squares(3));
CREATE FUNCTION tags_of(ids int[]) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE item record; tag text; shown text;
BEGIN
  FOR item IN SELECT * FROM items WHERE id = ANY (ids) AND tags IS NOT NULL ORDER BY id LOOP
    FOREACH tag IN ARRAY item.tags LOOP RETURN NEXT tag; END LOOP;
    shown := item.tags;
    RETURN NEXT shown;
  END LOOP;
  SELECT array_agg(id ORDER BY id) INTO shown FROM items;
  RETURN NEXT shown;
END $$;
SELECT * FROM tags_of(ARRAY[1, 2, 3]);
CREATE FUNCTION best(moods mood[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE one mood; result mood := 'sad'; days timestamp[] := ARRAY[DATE '2026-01-02'];
BEGIN
  FOREACH one IN ARRAY moods LOOP IF one > result THEN result := one; END IF; END LOOP;
  RETURN result || ' ' || days[1];
END $$;
SELECT best('{sad,fine}');
SELECT best('{happy}'); -- error 22P02
DO $$ DECLARE n int; BEGIN FOREACH n IN ARRAY 1 LOOP END LOOP; END $$; -- error 42804
CREATE FUNCTION is_late(grace interval DEFAULT '30 days') RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE waited interval; pair record;
BEGIN
  SELECT max(due) - min(due) INTO waited FROM items;
  SELECT INTERVAL '1 day' AS length INTO pair;
  RETURN waited > grace OR pair.length > grace;
END $$;
SELECT is_late(), is_late('48 hours') AS literal, is_late(INTERVAL '3 days') AS typed;
SELECT is_late('soon'); -- error 22007
CREATE FUNCTION twice(length interval) RETURNS interval LANGUAGE sql AS 'SELECT length * 2';
SELECT twice('1 day 13 hours');
SELECT id, due + twice('1 day') AS later FROM items ORDER BY id;

-- OUT arguments.
CREATE FUNCTION bounds(OUT low int, step int, OUT high int) LANGUAGE plpgsql STRICT AS $$
BEGIN
  SELECT min(id), max(id) * $2 INTO low, high FROM items;
  IF step = 0 THEN RETURN; END IF;
  low := -low;
END $$;
SELECT * FROM bounds(2);
SELECT * FROM bounds(step => 0);
SELECT * FROM bounds(NULL);
SELECT * FROM bounds(1, 2); -- error 42883
CREATE FUNCTION doubled(OUT result int, int) LANGUAGE sql AS 'SELECT $1 * 2';
SELECT * FROM doubled(4);
SELECT doubled(4);
CREATE FUNCTION pairs(last int, OUT n int, OUT square int) RETURNS SETOF record LANGUAGE plpgsql AS $$
BEGIN FOR i IN 1..last LOOP n := i; square := i * i; RETURN NEXT; END LOOP; END $$;
SELECT square FROM pairs(3) WHERE n > 1 ORDER BY n;
CREATE PROCEDURE add_item(INOUT next_id int, OUT label text) LANGUAGE plpgsql AS $$
BEGIN INSERT INTO items (id) VALUES (next_id); label := 'item ' || next_id; next_id := next_id + 1; END $$;
CALL add_item(10, NULL);
DO $$ DECLARE n int := 20; name text; BEGIN CALL add_item(n, name); CALL add_item(n, name); RAISE NOTICE '% %', n, name; END $$;
DO $$ BEGIN CALL add_item(30, NULL); END $$; -- error 42601
SELECT id FROM items ORDER BY id;
DROP FUNCTION bounds(int);

-- Values that keep their types.
CREATE FUNCTION latitude(x float) RETURNS float LANGUAGE plpgsql AS $$ BEGIN RETURN CAST(x::float AS float); END $$;
SELECT latitude(52.123456789);
CREATE FUNCTION zone_of_now() RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN right(to_jsonb(now())::text, 7); END $$;
SELECT zone_of_now();
CREATE FUNCTION packed_date() RETURNS date LANGUAGE plpgsql AS $$ BEGIN RETURN 20150717; END $$;
SELECT packed_date();
CREATE TABLE pairs_of (id int PRIMARY KEY, n int, CHECK ((id, n) > (0, 0)));
CREATE FUNCTION report_equality() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN RAISE NOTICE '% % %', ROW(OLD.*) = ROW(NEW.*), ROW(OLD.*) <> ROW(NEW.*), OLD = NEW; RETURN NEW; END $$;
CREATE TRIGGER equality BEFORE UPDATE ON pairs_of FOR EACH ROW EXECUTE FUNCTION report_equality();
INSERT INTO pairs_of VALUES (1, NULL);
INSERT INTO pairs_of VALUES (0, 0); -- error 23514
UPDATE pairs_of SET n = NULL RETURNING ARRAY[id] AS ids, (id, n) > (0, 5) AS is_after;
UPDATE items SET tags = tags WHERE id = 2 RETURNING due - TIMESTAMP '2026-01-01' AS waited;
