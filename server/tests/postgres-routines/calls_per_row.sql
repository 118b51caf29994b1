-- Stored functions whose arguments are columns, in queries, views and bodies.
CREATE TABLE t (id INT PRIMARY KEY, g INT, name TEXT, at TIMESTAMPTZ, tags TEXT[], j JSONB, n NUMERIC, b BYTEA, d DOUBLE PRECISION, u UUID);
INSERT INTO t VALUES
  (1, 1, 'a', '2024-01-01 10:00+02', '{x,y}', '{"a": 1}', 2.5, '\x00ff'::bytea, 0.1, '00000000-0000-0000-0000-000000000001'),
  (2, 1, 'it''s', NULL, '{}', 'null', 100, ''::bytea, 1e30, NULL),
  (3, 0, NULL, '2024-06-01', NULL, NULL, NULL, NULL, 'NaN'::float8, NULL);
CREATE FUNCTION twice(x INT) RETURNS INT LANGUAGE sql AS 'SELECT x * 2';
CREATE FUNCTION tenth(x INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN IF x = 0 THEN RAISE EXCEPTION 'zero'; END IF; RETURN 10 / x; END $$;
CREATE FUNCTION group_size(p INT, extra INT DEFAULT 0) RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) + extra FROM t WHERE g = p';
CREATE FUNCTION members(p INT) RETURNS TABLE (mid INT, mname TEXT, mat TIMESTAMPTZ) LANGUAGE sql AS 'SELECT id, name, at FROM t WHERE g = p ORDER BY id';
CREATE FUNCTION up_to(p INT) RETURNS SETOF INT LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..p LOOP RETURN NEXT i; END LOOP; END $$;
CREATE FUNCTION same_time(x TIMESTAMPTZ) RETURNS TIMESTAMPTZ LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_tags(x TEXT[]) RETURNS TEXT[] LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_json(x JSONB) RETURNS JSONB LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_numeric(x NUMERIC) RETURNS NUMERIC LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_bytes(x BYTEA) RETURNS BYTEA LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_double(x DOUBLE PRECISION) RETURNS DOUBLE PRECISION LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_uuid(x UUID) RETURNS UUID LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_interval(x INTERVAL) RETURNS INTERVAL LANGUAGE sql AS 'SELECT x';
CREATE FUNCTION same_boolean(x BOOLEAN) RETURNS BOOLEAN LANGUAGE sql STRICT AS 'SELECT x';
CREATE TYPE mood AS ENUM ('sad', 'ok');
CREATE FUNCTION mood_of(x INT) RETURNS mood LANGUAGE sql AS $$ SELECT CASE WHEN x = 1 THEN 'ok' ELSE 'sad' END::mood $$;
SELECT id, twice(id) FROM t ORDER BY id;
SELECT twice(twice(id)) + twice(1), twice(g) FROM t ORDER BY 1;
SELECT id FROM t WHERE twice(id) > 2 ORDER BY twice(-id);
SELECT twice(g), count(*) FROM t GROUP BY twice(g) ORDER BY 1;
SELECT twice(g) AS k, sum(twice(id)) FROM t GROUP BY g HAVING twice(count(*)::int) > 0 ORDER BY k;
SELECT tenth(g) FROM t ORDER BY id; -- error P0001
SELECT tenth(g) FROM t WHERE g <> 0 ORDER BY id;
SELECT CASE WHEN g <> 0 THEN tenth(g) END FROM t ORDER BY id;
SELECT id FROM t WHERE g <> 0 AND tenth(g) > 1 ORDER BY id;
SELECT coalesce(twice(id), tenth(g)) FROM t ORDER BY id;
SELECT group_size(g), group_size(g, extra => id), group_size(extra => 1, p => g) FROM t ORDER BY id;
SELECT t.id, m.* FROM t, members(t.g) m ORDER BY 1, 2;
SELECT t.id, m.mid FROM t LEFT JOIN LATERAL members(t.id) m ON true ORDER BY 1, 2;
SELECT t.id, k FROM t CROSS JOIN LATERAL up_to(t.id) AS k ORDER BY 1, 2;
SELECT t.id, z.y FROM t, up_to(t.id) AS z(y) ORDER BY 1, 2;
SELECT id, (SELECT count(*) FROM up_to(t.id)) FROM t ORDER BY 1;
SELECT id, (SELECT max(twice(u.id + t.id)) FROM t u) FROM t ORDER BY 1;
SELECT same_time(at), same_tags(tags), same_json(j) ->> 'a', same_json(j) IS NULL, same_numeric(n) || '', same_bytes(b), same_double(d), same_uuid(u), same_interval(at - '2023-12-31'::timestamptz), same_boolean(name = 'a') FROM t ORDER BY id;
SELECT same_tags(ARRAY[name, 'z']), cardinality(same_tags(tags)), same_json(j) -> 'a' FROM t ORDER BY id;
SELECT id, mood_of(id)::text AS m FROM t ORDER BY mood_of(id), id;
SELECT a.id, b.id FROM t a JOIN t b ON twice(a.id) = b.id;
SELECT twice(id), rank() OVER (ORDER BY twice(g)) FROM t ORDER BY id;
WITH RECURSIVE r(x) AS (SELECT 1::int UNION ALL SELECT twice(x) FROM r WHERE x < 100) SELECT max(x) FROM r;

CREATE VIEW v AS SELECT id, twice(id), group_size(g) AS c, twice(4) AS k FROM t;
SELECT * FROM v ORDER BY id;
SELECT c FROM v WHERE twice = 4;
CREATE VIEW v2 AS SELECT * FROM v WHERE c > 1;
SELECT count(*), stddev(twice)::numeric(5,2) FROM v2;
CREATE VIEW v3 AS SELECT * FROM members(1);
SELECT * FROM v3;
CREATE FUNCTION total(p INT) RETURNS BIGINT LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT sum(twice(id + p)) FROM t) + (SELECT sum(c) FROM v); END $$;
SELECT total(id) FROM t ORDER BY id;
CREATE FUNCTION depth(p INT) RETURNS INT LANGUAGE plpgsql AS $$ BEGIN RETURN 1 + coalesce((SELECT max(depth(id)) FROM t WHERE id = p + 1), 0); END $$;
SELECT depth(1);
-- Each round of the query needs a result of the round before it.
SELECT x::int FROM generate_series(1, 300) x WHERE twice(x::int) IS NULL OR twice(twice(x::int)) = 1200;
-- Rows that the query does not reach cannot fail it.
SELECT tenth(g) FROM (SELECT g FROM t ORDER BY id LIMIT 2) x;
SELECT twice(1), twice(2);
BEGIN;
UPDATE t SET g = 0 WHERE id = 2;
SELECT * FROM v ORDER BY id;
ROLLBACK;
