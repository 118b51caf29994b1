-- The semantics of the interpreter. A mention of pg_catalog sends a query without relations to the interpreter.

SELECT a, b, a AND b, a OR b, NOT a, a = b, a IS DISTINCT FROM b, a IS NOT TRUE, a IS FALSE, coalesce(a, b), nullif(a, b)
FROM pg_catalog.unnest(ARRAY[true, false, NULL]) a, unnest(ARRAY[true, false, NULL]) b ORDER BY a DESC, b NULLS FIRST;

SELECT n IN (1, 2), n NOT IN (1, NULL), n IN (n, 5), n = ANY ('{}'), n <> ALL ('{}'), n > ALL ('{1,2}'), n < ANY ('{2,NULL}'),
  n = ANY (NULL::int[]), n NOT IN (SELECT 1 WHERE false), n >= ALL (SELECT 2), n NOT BETWEEN 2 AND NULL,
  CASE n WHEN NULL THEN 'null' WHEN '1' THEN 'one' END
FROM pg_catalog.unnest(ARRAY[1, 3, NULL]) n;

SELECT -7 / 2, -7 % 2, 1 + 2 * 3, 6 & 3, 6 | 1, 8 >> 2, 1::int2 + 1::int8, ' 12 '::pg_catalog.int4, true::text, 2::bool, 'a' || 1;

SELECT s, s LIKE 'a_c', s ILIKE 'A%', s LIKE 'a\_c', s NOT LIKE 'a/_%' ESCAPE '/', s LIKE 'a.c', s ~ '^a.c$', s !~* 'B', s ~ ANY ('{b,_}')
FROM pg_catalog.unnest(ARRAY['abc', 'a_c', E'a\nc', 'aéc', 'ABC', '', NULL]) s ORDER BY s;

SELECT quote_ident(s), quote_literal(s), length(s), upper(s), substring(s FROM 0 FOR 3), substr(s, 2), position('b' IN s), trim(s),
  trim(LEADING 'a' FROM s), replace(s, '', 'x'), replace(s, 'a', 'xx'), split_part(s, ' ', 2), concat(s, 1, true),
  format('%s %L %%', s, s), string_to_array(s, ' '), json_build_object('s', s, 'n', 1, 'b', true)
FROM pg_catalog.unnest(ARRAY['abc', 'user', ' é b ', 'a"''\', 'null', '', NULL]) s;

SELECT a, a[0], a[2], a || a, a || 'z'::text, cardinality(a), array_length(a, 1), array_upper(a, 2), array_position(a, NULL),
  array_remove(a, 'a'), pg_catalog.array_to_string(a, '-')
FROM (VALUES ('{a, "b,\"c" ,NULL,"NULL"}'::text[]), ('{}'), (NULL)) v (a);

SELECT pg_catalog.generate_series(5, 0, -2), unnest(ARRAY['a']), generate_subscripts('4 5'::int2vector, 1), generate_series(2, 1);

SELECT * FROM pg_catalog.generate_series(0, 2) a LEFT JOIN LATERAL generate_series(1, a) WITH ORDINALITY b ON true;

SELECT * FROM pg_catalog.unnest(ARRAY[1, 2, 3, NULL]) a
LEFT JOIN unnest(ARRAY[1, 1, 2, NULL]) b ON a = b AND a <> 2
LEFT JOIN unnest(ARRAY[0, 1]) c ON c = coalesce(b, 0)
LEFT JOIN unnest(ARRAY[7]) d ON d = 8;

SELECT * FROM pg_catalog.generate_series(1, 3) a LEFT JOIN generate_series(1, 2) b ON a = b WHERE coalesce(b, 0) = 0;

SELECT *, r.k FROM (VALUES ('x', 1, 1), ('y', 2, 2)) l (a, k, j)
LEFT JOIN (SELECT 1 AS j, 1::pg_catalog.int4 AS k, 'z' AS b) r USING (k, j);

SELECT a, (SELECT sum(b + a) FROM generate_series(1, 3) b WHERE b < a), EXISTS (SELECT 1 WHERE a = 2),
  ARRAY(WITH w AS (SELECT a * 2 AS d) SELECT (SELECT d FROM w) FROM (SELECT a AS x) s WHERE x = a)
FROM pg_catalog.generate_series(1, 3) a;

SELECT n % 2 AS parity, count(*), count(DISTINCT n), sum(n) FILTER (WHERE n > 1), max(n), bool_or(n = 1),
  array_agg(n ORDER BY n DESC), string_agg(DISTINCT n::text, ',')
FROM pg_catalog.unnest(ARRAY[1, 1, 2, 3, NULL, NULL]) n GROUP BY parity HAVING count(*) > 1 ORDER BY count(*);

SELECT count(*), min(enumlabel), array_agg(oid) FROM pg_enum;

SELECT relname, count(*) FROM pg_class c JOIN pg_index ON indrelid = c.oid WHERE c.oid = {{books}} GROUP BY c.oid;

SELECT n, row_number() OVER (PARTITION BY n % 2 ORDER BY n DESC) FROM pg_catalog.generate_series(1, 5) n ORDER BY -n LIMIT 3 OFFSET 1;

SELECT DISTINCT ON (n % 2) n FROM pg_catalog.generate_series(1, 5) n ORDER BY n % 2, n DESC;

SELECT pg_catalog.generate_series(1, 3) AS n UNION SELECT '3' UNION SELECT NULL EXCEPT SELECT 2 UNION ALL SELECT 1 INTERSECT SELECT 1
ORDER BY n DESC;

WITH RECURSIVE r (n) AS (SELECT 0::pg_catalog.int4 UNION SELECT (n + 1) % 4 FROM r) SELECT * FROM r;

SELECT 'PUBLIC.Books'::regclass, 'shop."Orders"'::regclass::text, to_regclass('parcels'), 0::regclass, 'varchar(3)[]'::regtype,
  'shop'::regnamespace, pg_size_pretty(123456789::int8), current_setting('no.such', true);

-- error: 21000
SELECT (SELECT oid FROM pg_am);

-- error: 22012
SELECT 1 / (relnatts - relnatts) FROM pg_class;

-- error: 22003
SELECT 2147483647 + relnatts FROM pg_class;

-- error: 22P02
SELECT 1 FROM pg_class WHERE oid = 'books';

-- error: 2201B
SELECT 1 FROM pg_class WHERE relname ~ '(';

-- error: 42702
SELECT oid FROM pg_class, pg_am;

-- error: 42703
SELECT 1 FROM pg_class, (SELECT relname) s;

-- error: 42803
SELECT relname, count(*) FROM pg_class;

-- error: 42P01
SELECT 'missing'::regclass;

SELECT pg_catalog.string_to_array('ab', NULL), '4 5'::int2vector::int2[];

-- Kafka Connect's JDBC connector finds the maximum length of a name in this way.
SELECT length(repeat('x', 100)::NAME);

SELECT 'ab'::CHAR, NULL::CHARACTER, current_schema()::CHAR
