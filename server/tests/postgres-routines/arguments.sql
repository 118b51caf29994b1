-- Arguments, defaults, parameters, and the life cycle of a routine.
CREATE FUNCTION add(integer, integer) RETURNS integer AS 'select $1 + $2;' LANGUAGE SQL IMMUTABLE;
SELECT add(1, 2);
SELECT add(1, NULL) AS total;
SELECT * FROM add(-1, 2 * 3);
SELECT arguments.ADD('4', '5');
SELECT add($1, $2); -- params ["20", "22"]
SELECT add($2, $1); -- params [null, "1"]
SELECT add($1, $1); -- params ["4"]
SELECT add($1, 1); -- params ["x"] -- error 22P02
SELECT add(2147483647, 1); -- error 22003
SELECT add('x', 1); -- error 22P02
SELECT add(1); -- error 42883
SELECT add(1, 2, 3); -- error 42883
SELECT missing(1); -- error 42883
CALL missing(1); -- error 42883

CREATE FUNCTION greet(name text, greeting text DEFAULT 'Hello', loud boolean DEFAULT false) RETURNS text
LANGUAGE plpgsql STABLE AS $body$
BEGIN
  -- A comment with ; and ' and $$
  RETURN CASE WHEN loud THEN upper(greeting) ELSE greeting END /* END; */ || $$, $$ || name;
END;
$body$;
SELECT greet('Ann');
SELECT greet('O''Brien; --', 'Grüß dich');
SELECT greet('Ann', loud => true);
SELECT greet(loud => true, greeting => 'hi', name => 'Bob');
SELECT greet('Ann', NULL);
SELECT greet(loud => $1, name => $2); -- params ["t", "'); DROP TABLE t; --"]
SELECT greet(greeting => 'Hi'); -- error 42883
SELECT greet('Ann', volume => 3); -- error 42883
SELECT greet('Ann', name => 'Bob'); -- error 42883
SELECT greet(name => 'Ann', 'Hi'); -- error 42601

CREATE FUNCTION page_offset(page int DEFAULT 1, size int DEFAULT 2 * 10, skip int DEFAULT NULL) RETURNS int
LANGUAGE sql AS $$ SELECT coalesce(skip, (page - 1) * size) $$;
SELECT page_offset();
SELECT page_offset(3);
SELECT page_offset(skip => 7);

CREATE FUNCTION is_recent(moment timestamptz DEFAULT now()) RETURNS boolean
LANGUAGE sql AS $$ SELECT moment > now() - interval '1 day' $$;
SELECT is_recent();
SELECT is_recent('2001-01-01 00:00:00+00');

CREATE FUNCTION strict_label(a text, b int DEFAULT 1) RETURNS text LANGUAGE plpgsql STRICT AS $$
BEGIN RAISE NOTICE 'ran'; RETURN coalesce(a, 'none'); END $$;
SELECT strict_label('x');
SELECT strict_label(NULL);
SELECT strict_label('x', NULL);
CREATE FUNCTION strict_rows(n int) RETURNS SETOF int STRICT LANGUAGE sql AS $$ SELECT 1 $$;
SELECT * FROM strict_rows(NULL);

CREATE FUNCTION normalize_email(email text) RETURNS text AS $$
BEGIN
  email := lower(trim(email));
  RETURN $1;
END $$ LANGUAGE 'plpgsql';
SELECT normalize_email('  Ann@Example.COM ');

CREATE FUNCTION "fullName"("firstName" text, _last text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE "Gap" text := ' '; gap text := '-';
BEGIN RETURN "firstName" || "Gap" || _LAST || GAP; END $$;
SELECT "fullName"(_last => 'Lee', "firstName" => 'Ann');
SELECT fullName('Ann', 'Lee'); -- error 42883

CREATE TABLE settings (name text PRIMARY KEY, value text);
CREATE PROCEDURE put(IN p_name text, p_value text DEFAULT 'on') LANGUAGE sql AS $$
  INSERT INTO settings VALUES (p_name, p_value) ON CONFLICT (name) DO UPDATE SET value = p_value;
$$;
CALL put('a');
CALL put($1, p_value => $2); -- params ["b", "off"]
CALL put($1, $2); -- params ["a", null]
SELECT put('c'); -- error 42809
SELECT * FROM settings ORDER BY name;

-- A column takes precedence over an argument in SQL, and is ambiguous in PL/pgSQL.
CREATE FUNCTION shadowed(name text) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM settings s WHERE s.name = name $$;
SELECT shadowed('b');
CREATE FUNCTION setting(name text) RETURNS text LANGUAGE sql AS $$ SELECT value FROM settings WHERE name = setting.name $$;
SELECT setting('b');
SELECT setting('z');
CREATE FUNCTION ambiguous(name text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN DELETE FROM settings WHERE name = name; END $$;
SELECT ambiguous('b'); -- error 42702
CREATE FUNCTION qualified(name text, value text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO settings (name, value) VALUES (name, value);
  UPDATE settings s SET value = qualified.value || '!' WHERE s.name = qualified.name;
END $$;
SELECT qualified('q', 'v');
SELECT * FROM settings ORDER BY name;

CREATE FUNCTION tax_rate() RETURNS int LANGUAGE sql AS $$ SELECT 7 $$;
CREATE FUNCTION gross(net int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN net + net * tax_rate() / 100; END $$;
SELECT gross(200);
CREATE FUNCTION tax_rate() RETURNS int LANGUAGE sql AS $$ SELECT 8 $$; -- error 42723
CREATE OR REPLACE FUNCTION tax_rate() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN 19; END $$;
SELECT gross(200);
DROP FUNCTION tax_rate();
SELECT gross(200); -- error 42883
DROP FUNCTION tax_rate(); -- error 42883
DROP FUNCTION IF EXISTS tax_rate();
DROP FUNCTION add(int, int);
SELECT add(1, 2); -- error 42883
DROP PROCEDURE put;
CALL put('a'); -- error 42883

CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS $$ BEGIN IF true THEN RETURN 1; END $$; -- error 42601
CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS $$ BEGIN undeclared := 1; END $$; -- error 42601
CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXIT; END $$; -- error 42601
CREATE FUNCTION broken() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE '% and %', 1; END $$; -- error 42601
CREATE FUNCTION broken() RETURNS int LANGUAGE sql AS $$ SELEC 1 $$; -- error 42601
SELECT broken(); -- error 42883
