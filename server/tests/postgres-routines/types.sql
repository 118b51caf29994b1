-- Every column type as an argument, a variable and a result, and the casts of an assignment.
CREATE FUNCTION negate(a boolean) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE v boolean := a; BEGIN v := NOT v; RETURN v; END $$;
SELECT negate('true');
SELECT negate($1); -- params ["true"]
SELECT negate(NULL);

CREATE FUNCTION next_smallint(a smallint) RETURNS smallint LANGUAGE plpgsql AS $$
DECLARE v smallint := a; BEGIN v := v + 1; RETURN v; END $$;
SELECT next_smallint('32766');
SELECT next_smallint($1); -- params ["32766"]
SELECT next_smallint(NULL);

CREATE FUNCTION next_int(a integer) RETURNS integer LANGUAGE plpgsql AS $$
DECLARE v integer := a; BEGIN v := v + 1; RETURN v; END $$;
SELECT next_int('-5');
SELECT next_int($1); -- params ["-5"]
SELECT next_int(NULL);

CREATE FUNCTION next_bigint(a bigint) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE v bigint := a; BEGIN v := v + 1; RETURN v; END $$;
SELECT next_bigint('9007199254740993');
SELECT next_bigint($1); -- params ["9007199254740993"]
SELECT next_bigint(NULL);

CREATE FUNCTION half_real(a real) RETURNS real LANGUAGE plpgsql AS $$
DECLARE v real := a; BEGIN v := v / 2; RETURN v; END $$;
SELECT half_real('1.5');
SELECT half_real($1); -- params ["1.5"]
SELECT half_real(NULL);

CREATE FUNCTION third_double(a double precision) RETURNS double precision LANGUAGE plpgsql AS $$
DECLARE v double precision := a; BEGIN v := v / 3; RETURN v; END $$;
SELECT third_double('1');
SELECT third_double($1); -- params ["1"]
SELECT third_double(NULL);

CREATE FUNCTION with_tax(a numeric) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE v numeric := a; BEGIN v := v * 1.19; RETURN v; END $$;
SELECT with_tax('12345678901234567.891');
SELECT with_tax($1); -- params ["12345678901234567.891"]
SELECT with_tax(NULL);

CREATE FUNCTION shout(a varchar) RETURNS varchar LANGUAGE plpgsql AS $$
DECLARE v varchar := a; BEGIN v := v || '!'; RETURN v; END $$;
SELECT shout('naïve 🙂');
SELECT shout($1); -- params ["naïve 🙂"]
SELECT shout(NULL);

CREATE FUNCTION next_hour(a timestamp) RETURNS timestamp LANGUAGE plpgsql AS $$
DECLARE v timestamp := a; BEGIN v := v + interval '1 hour'; RETURN v; END $$;
SELECT next_hour('2024-02-28 23:30:00.123456');
SELECT next_hour($1); -- params ["2024-02-28 23:30:00.123456"]
SELECT next_hour(NULL);

CREATE FUNCTION next_month(a timestamptz) RETURNS timestamptz LANGUAGE plpgsql AS $$
DECLARE v timestamptz := a; BEGIN v := v + interval '1 month'; RETURN v; END $$;
SELECT next_month('2024-01-31 12:00:00+02');
SELECT next_month($1); -- params ["2024-01-31 12:00:00+02"]
SELECT next_month(NULL);

CREATE FUNCTION next_day(a date) RETURNS date LANGUAGE plpgsql AS $$
DECLARE v date := a; BEGIN v := v + 1; RETURN v; END $$;
SELECT next_day('2024-02-28');
SELECT next_day($1); -- params ["2024-02-28"]
SELECT next_day(NULL);

CREATE FUNCTION after_lunch(a time) RETURNS time LANGUAGE plpgsql AS $$
DECLARE v time := a; BEGIN v := greatest(v, time '13:00:00'); RETURN v; END $$;
SELECT after_lunch('14:15:16.5');
SELECT after_lunch($1); -- params ["14:15:16.5"]
SELECT after_lunch(NULL);

CREATE FUNCTION mark_seen(a jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE v jsonb := a; BEGIN v := v || '{"seen": true}'; RETURN v; END $$;
SELECT mark_seen('{"a": [1, null]}');
SELECT mark_seen($1); -- params ["{\"a\": [1, null]}"]
SELECT mark_seen(NULL);

CREATE FUNCTION digest_of(a bytea) RETURNS bytea LANGUAGE plpgsql AS $$
DECLARE v bytea := a; BEGIN v := sha256(v); RETURN v; END $$;
SELECT digest_of('\x00ff');
SELECT digest_of($1); -- params ["\\x00ff"]
SELECT digest_of(NULL);

CREATE FUNCTION or_nil(a uuid) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE v uuid := a; BEGIN v := coalesce(v, '00000000-0000-0000-0000-000000000000'); RETURN v; END $$;
SELECT or_nil('a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11');
SELECT or_nil($1); -- params ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"]
SELECT or_nil(NULL);

SELECT next_smallint('32767'); -- error 22003
SELECT next_bigint(9223372036854775807); -- error 22003
SELECT or_nil('nonsense'); -- error 22P02
SELECT mark_seen('{'); -- error 22P02

CREATE TABLE samples (id int PRIMARY KEY, b boolean, s smallint, l bigint, r real, d double precision, n numeric(10,2),
  t varchar(5), ts timestamp, tz timestamptz, day date, tod time, j jsonb, raw bytea, u uuid);
INSERT INTO samples VALUES (1, true, 2, 9007199254740993, 1.5, 0.1, 9.95, 'héllo', '2024-01-02 03:04:05', '2024-01-02 03:04:05+00',
  '2085-01-02', '00:00:00.001', '"text"', '\x00ff', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11');
INSERT INTO samples (id) VALUES (2);
CREATE FUNCTION duplicate(source int) RETURNS samples LANGUAGE plpgsql AS $$
DECLARE x samples%ROWTYPE;
BEGIN
  SELECT * INTO x FROM samples WHERE id = source;
  x.id := x.id + 10;
  INSERT INTO samples VALUES (x.id, x.b, x.s, x.l, x.r, x.d, x.n, x.t, x.ts, x.tz, x.day, x.tod, x.j, x.raw, x.u);
  RETURN x;
END $$;
SELECT * FROM duplicate(1);
SELECT * FROM duplicate(2);
SELECT * FROM samples ORDER BY id;
CREATE FUNCTION count_equal(source int) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE x record;
BEGIN
  SELECT * INTO x FROM samples WHERE id = source;
  RETURN (SELECT count(*) FROM samples WHERE b = x.b AND s = x.s AND l = x.l AND r = x.r AND d = x.d AND n = x.n AND t = x.t
    AND ts = x.ts AND tz = x.tz AND day = x.day AND tod = x.tod AND j = x.j AND raw = x.raw AND u = x.u);
END $$;
SELECT count_equal(1);
SELECT count_equal(2);
CREATE FUNCTION sample_json(source int) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE x samples%ROWTYPE;
BEGIN SELECT * INTO x FROM samples WHERE id = source; RETURN to_jsonb(x); END $$;
SELECT sample_json(1);
SELECT sample_json(2);

CREATE FUNCTION to_cents(a numeric) RETURNS text LANGUAGE plpgsql AS $$
DECLARE price numeric(5,2); BEGIN price := a; RETURN price; END $$;
SELECT to_cents(1.195);
SELECT to_cents(3);
SELECT to_cents(1000); -- error 22003
CREATE FUNCTION set_price(a numeric) RETURNS numeric LANGUAGE sql AS $$ UPDATE samples SET n = a WHERE id = 1 RETURNING n $$;
SELECT set_price(1.195);
CREATE FUNCTION to_whole(a numeric) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN a; END $$;
SELECT to_whole(2.5);
SELECT to_whole(-2.4);
CREATE FUNCTION parse_int(a text) RETURNS int LANGUAGE plpgsql AS $$ DECLARE v int; BEGIN v := a; RETURN v; END $$;
SELECT parse_int('12');
SELECT parse_int('twelve'); -- error 22P02
CREATE FUNCTION country_code(a text) RETURNS text LANGUAGE plpgsql AS $$ DECLARE v varchar(2); BEGIN v := a; RETURN v; END $$;
SELECT country_code('de');
SELECT country_code('deu'); -- error 22001
CREATE FUNCTION halves(i int, n numeric, d double precision) RETURNS TABLE (a numeric, b numeric, c double precision)
LANGUAGE sql AS $$ SELECT (i / 2)::numeric, n / 2, d / 2 $$;
SELECT * FROM halves(7, 7, 7);
CREATE FUNCTION sorts_before(a text, b text) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN a < b; END $$;
SELECT sorts_before('10', '9');
CREATE FUNCTION envelope(doc jsonb, label text, n bigint, ok boolean) RETURNS json LANGUAGE plpgsql AS $$
BEGIN RETURN json_build_object('doc', doc, 'label', label, 'n', n, 'ok', ok, 'name', doc ->> 'name'); END $$;
SELECT envelope('{"name": "Ann"}', '{"a": 1}', 5, true);
SELECT envelope(NULL, NULL, NULL, NULL);
CREATE FUNCTION expiry(since timestamptz, days int) RETURNS date LANGUAGE plpgsql AS $$
BEGIN RETURN since + days * interval '1 day' + (days || ' hours')::interval; END $$;
SELECT expiry('2024-01-01 00:00:00+00', 30);
CREATE FUNCTION compound(amount numeric, years int) RETURNS numeric LANGUAGE plpgsql AS $$
BEGIN
  FOR i IN 1..years LOOP amount := amount * 1.035; END LOOP;
  RETURN round(amount, 2);
END $$;
SELECT compound(1000, 30);
