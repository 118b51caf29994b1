-- Values of every type, and objects that an import must report. Only `ordinary` can be opened to users for all commands.
CREATE ROLE app;
CREATE TYPE mood AS ENUM ('sad', 'it''s fine');
CREATE DOMAIN code AS varchar(5);
CREATE TABLE "Every Type" (
  "Id" serial PRIMARY KEY, flag boolean, small smallint, big bigint, single real, wide double precision, exact numeric(8, 3), ratio numeric,
  words text, fixed char(4), raw bytea, day date, clock time, stamp timestamp, instant timestamptz, id uuid, doc json, tree jsonb, feeling mood,
  numbers int[], prices numeric[], feelings mood[], instants timestamptz[], span interval, address inet, postal code,
  twice bigint GENERATED ALWAYS AS (2 * small::bigint) STORED
);
INSERT INTO "Every Type" VALUES
  (DEFAULT, true, -32768, -9223372036854775808, 0.1, 'NaN', -1.5, 0.12345678901234567, E'a\t\\é''', 'ab', '\x00ff', '1969-12-31', '23:59:59.999999',
   '1900-01-01 00:00:00.5', '2024-06-01 12:00+02', gen_random_uuid(), '{ "b":1,  "a":2 }', '{"b": [1.10, null], "aa": "é"}', 'it''s fine',
   '{1,NULL,-3}', '{1.50,20}', '{sad}', '{"2024-06-01 10:00:00.25+00"}', '1 mon 2 days', '10.0.0.1/8', '01067'),
  (DEFAULT, false, 1, 1, '-Infinity', -0.0, 100, 100, '', '', '', '2000-01-01', '00:00', '2000-01-01', '2000-01-01 00:00+00', NULL, 'null', 'null', 'sad',
   '{}', '{}', '{}', '{}', NULL, NULL, NULL);
INSERT INTO "Every Type" DEFAULT VALUES;
CREATE TABLE events (at int, note text) PARTITION BY RANGE (at);
CREATE TABLE old_events PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE new_events PARTITION OF events DEFAULT;
INSERT INTO events VALUES (1, 'twice'), (1, 'twice'), (20, NULL);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM events;

CREATE TABLE plain (id int PRIMARY KEY, host text GENERATED ALWAYS AS (host('10.0.0.0'::inet + id)) STORED);
CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT missing FROM plain); END';
CREATE TABLE guarded (id int PRIMARY KEY);
CREATE TABLE bans (id int PRIMARY KEY, until timestamptz);
CREATE TABLE posts (id int PRIMARY KEY);
CREATE TABLE secrets (id int PRIMARY KEY, secret text);
CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF current_user = 'app' THEN RAISE 'no'; END IF; RETURN NEW; END $$;
CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW EXECUTE FUNCTION guard();
ALTER TABLE bans ENABLE ROW LEVEL SECURITY;
ALTER TABLE posts ENABLE ROW LEVEL SECURITY;
CREATE POLICY active ON bans USING (until > now());
CREATE POLICY unless_banned ON posts USING (NOT EXISTS (SELECT 1 FROM bans WHERE bans.id = posts.id));
CREATE TABLE internal AS SELECT 1 AS id;
ALTER TABLE internal ENABLE ROW LEVEL SECURITY;
CREATE POLICY everyone ON internal USING (true);
CREATE POLICY except_app ON internal AS RESTRICTIVE USING (current_user::text <> ALL (ARRAY['app']));
CREATE TABLE ordinary AS SELECT 1 AS id;
GRANT ALL ON ordinary, plain, guarded, bans, posts, internal TO app;
GRANT SELECT (id) ON secrets TO app;
INSERT INTO plain VALUES (1);
INSERT INTO guarded VALUES (1);
INSERT INTO bans VALUES (1, '2999-01-01');
INSERT INTO posts VALUES (1);
INSERT INTO secrets VALUES (1, 'x');
