CREATE TABLE notes (id int PRIMARY KEY, tenant text, body text, raw bytea)
CREATE UNIQUE INDEX ON notes (lower(body))
CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT 2 * n'
CREATE FUNCTION total() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM notes'
CREATE VIEW mine AS SELECT id, twice(id) AS n FROM notes WHERE tenant = current_setting('app.tenant', true)
CREATE VIEW clock AS SELECT now() AS at, now()::text AS shown, current_setting('app.missing', true) AS missing
-- rejected
UPDATE notes SET body = missing_function(1)
INSERT INTO notes (id, tenant) VALUES (1, current_setting('app.missing'))
-- random
SET app.tenant = '{w}'
INSERT INTO notes VALUES (twice({n}), current_setting('app.tenant', true), '{w}', '\x00ff') RETURNING *
INSERT INTO notes (id, body) VALUES ({n}, 'it''s {w}') ON CONFLICT (lower(body)) DO UPDATE SET tenant = current_setting('app.tenant', true)
UPDATE notes SET body = '{w}' || total() || id WHERE tenant = current_setting('app.tenant', true)
DELETE FROM notes WHERE tenant = current_setting('app.tenant', true) OR id = twice({n})
WITH gone AS (DELETE FROM notes WHERE id = twice({n}) RETURNING id) SELECT count(*) FROM gone
BEGIN; DELETE FROM notes WHERE id = 9; INSERT INTO notes (id) VALUES (9); SET LOCAL app.tenant = '{w}'; UPDATE notes SET tenant = current_setting('app.tenant') WHERE id = 9; SELECT * FROM mine ORDER BY id; COMMIT
-- state
SELECT * FROM notes ORDER BY id
SELECT * FROM mine ORDER BY id
-- compared
SELECT shown ~ '(Z|\+00)$', to_json(at)::text LIKE '%+00:00"', missing FROM clock
SELECT data_type FROM information_schema.columns WHERE table_name = 'clock' AND column_name = 'at'
SELECT version() LIKE 'PostgreSQL 1%', current_database() <> '', current_setting('app.missing', true), 1.5
SELECT row(1, 'a b', NULL, '', true, 1.5::float8, ARRAY[1, 2], row(1, 'x"'), '2020-01-01 10:00'::timestamp, '\x01'::bytea, interval '1 day')
SELECT r FROM (SELECT row(id, body) AS r, id FROM notes) AS s ORDER BY id
