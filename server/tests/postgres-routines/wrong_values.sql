-- The SQLSTATEs of errors that a stored value causes. The window function makes the second query of each pair use the planner.
CREATE TABLE inputs (v text PRIMARY KEY);
INSERT INTO inputs VALUES ('{1'), ('1,2'), ('x'), ('2026-02-30'), ('{x}'), ('25:61'), ('2026-13-01 10:00:00'), ('2147483647'), ('3000000000'), ('99999999999999999999'), ('100');
SELECT v::int[] AS result FROM inputs WHERE v = '{1'; -- error 22P02
SELECT v::int[] AS result, rank() OVER () FROM inputs WHERE v = '{1'; -- error 22P02
SELECT 1 = ANY(v::int[]) AS result FROM inputs WHERE v = '1,2'; -- error 22P02
SELECT 1 = ANY(v::int[]) AS result, rank() OVER () FROM inputs WHERE v = '1,2'; -- error 22P02
SELECT v::date AS result FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::date AS result, rank() OVER () FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::date AS result FROM inputs WHERE v = '2026-02-30'; -- error 22008
SELECT v::date AS result, rank() OVER () FROM inputs WHERE v = '2026-02-30'; -- error 22008
SELECT v::date[] AS result FROM inputs WHERE v = '{x}'; -- error 22007
SELECT v::date[] AS result, rank() OVER () FROM inputs WHERE v = '{x}'; -- error 22007
SELECT v::time AS result FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::time AS result, rank() OVER () FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::time AS result FROM inputs WHERE v = '25:61'; -- error 22008
SELECT v::time AS result, rank() OVER () FROM inputs WHERE v = '25:61'; -- error 22008
SELECT v::timestamp AS result FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::timestamp AS result, rank() OVER () FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::timestamptz AS result FROM inputs WHERE v = '2026-13-01 10:00:00'; -- error 22008
SELECT v::timestamptz AS result, rank() OVER () FROM inputs WHERE v = '2026-13-01 10:00:00'; -- error 22008
SELECT v::interval AS result FROM inputs WHERE v = 'x'; -- error 22007
SELECT v::interval AS result, rank() OVER () FROM inputs WHERE v = 'x'; -- error 22007
SELECT to_date(v, 'YYYY-MM-DD') AS result FROM inputs WHERE v = '2026-02-30'; -- error 22008
SELECT to_date(v, 'YYYY-MM-DD') AS result, rank() OVER () FROM inputs WHERE v = '2026-02-30'; -- error 22008
SELECT date '2026-01-01' + v::int AS result FROM inputs WHERE v = '2147483647'; -- error 22008
SELECT date '2026-01-01' + v::int AS result, rank() OVER () FROM inputs WHERE v = '2147483647'; -- error 22008
SELECT now() + v::int * interval '1 year' AS result FROM inputs WHERE v = '2147483647'; -- error 22008
SELECT now() + v::int * interval '1 year' AS result, rank() OVER () FROM inputs WHERE v = '2147483647'; -- error 22008
SELECT v::int AS result FROM inputs WHERE v = '3000000000'; -- error 22003
SELECT v::int AS result, rank() OVER () FROM inputs WHERE v = '3000000000'; -- error 22003
SELECT v::bigint AS result FROM inputs WHERE v = '99999999999999999999'; -- error 22003
SELECT v::bigint AS result, rank() OVER () FROM inputs WHERE v = '99999999999999999999'; -- error 22003
SELECT v::bigint::int AS result FROM inputs WHERE v = '3000000000'; -- error 22003
SELECT v::bigint::int AS result, rank() OVER () FROM inputs WHERE v = '3000000000'; -- error 22003
SELECT v::numeric(4, 2) AS result FROM inputs WHERE v = '100'; -- error 22003
SELECT v::numeric(4, 2) AS result, rank() OVER () FROM inputs WHERE v = '100'; -- error 22003
SELECT v::boolean AS result FROM inputs WHERE v = 'x'; -- error 22P02
SELECT v::boolean AS result, rank() OVER () FROM inputs WHERE v = 'x'; -- error 22P02

CREATE FUNCTION rejects(value text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
  PERFORM decode('aa', value);
  RETURN false;
EXCEPTION WHEN data_exception THEN RETURN true;
END $$;
SELECT rejects('x'), rejects('hex') AS valid;
