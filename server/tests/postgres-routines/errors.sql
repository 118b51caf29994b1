-- RAISE and exception blocks.
CREATE TABLE teams (id int PRIMARY KEY);
CREATE TABLE people (id int PRIMARY KEY, email text NOT NULL UNIQUE, age int CHECK (age >= 0), team int REFERENCES teams ON DELETE CASCADE);
INSERT INTO teams VALUES (1);

CREATE FUNCTION fail(kind int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  CASE kind
    WHEN 1 THEN RAISE EXCEPTION 'It''s 100%% wrong: %, %', kind, NULL;
    WHEN 2 THEN RAISE 'No credit' USING HINT = 'Buy ' || kind || ' more', DETAIL = format('Balance: %s', 0);
    WHEN 3 THEN RAISE EXCEPTION 'Forbidden' USING ERRCODE = '42501';
    WHEN 4 THEN RAISE EXCEPTION 'Taken' USING ERRCODE = 'unique_violation';
    WHEN 5 THEN RAISE SQLSTATE 'PT402' USING MESSAGE = 'Payment Required';
    WHEN 6 THEN RAISE division_by_zero;
    WHEN 7 THEN RAISE EXCEPTION USING MESSAGE = 'Only options', ERRCODE = 'invalid_parameter_value';
  END CASE;
END $$;
SELECT fail(1); -- error P0001
SELECT fail(2); -- error P0001
SELECT fail(3); -- error 42501
SELECT fail(4); -- error 23505
SELECT fail(5); -- error PT402
SELECT fail(6); -- error 22012
SELECT fail($1); -- params ["7"] -- error 22023
CREATE PROCEDURE chatter() LANGUAGE plpgsql AS $$
BEGIN
  RAISE DEBUG 'hidden';
  RAISE LOG 'hidden';
  RAISE NOTICE '% % % % %', true, 1.50::numeric(4,2), date '2024-01-02', '{"a": 1}'::jsonb, '%';
  RAISE WARNING 'twice';
  RAISE WARNING 'twice';
END $$;
CALL chatter();

CREATE FUNCTION classify(kind int) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  PERFORM fail(kind);
  RETURN 'none';
EXCEPTION
  WHEN raise_exception OR insufficient_privilege THEN RETURN SQLSTATE || ' ' || SQLERRM;
  WHEN integrity_constraint_violation THEN RETURN 'class 23';
  WHEN SQLSTATE 'PT402' THEN RETURN 'payment';
  WHEN data_exception THEN RETURN 'class 22';
END $$;
SELECT classify(1);
SELECT classify(3);
SELECT classify(4);
SELECT classify(5);
SELECT classify(6);
SELECT classify(8); -- error 20000

CREATE FUNCTION register(p_id int, p_email text, p_age int DEFAULT 20, p_team int DEFAULT 1) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO people VALUES (p_id, p_email, p_age, p_team);
  RETURN 'ok';
EXCEPTION
  WHEN unique_violation THEN RETURN 'taken';
  WHEN not_null_violation THEN RETURN 'required';
  WHEN check_violation THEN RETURN 'invalid';
  WHEN foreign_key_violation THEN RETURN 'no team';
END $$;
SELECT register(1, 'a');
SELECT register(1, 'b');
SELECT register(2, 'a');
SELECT register(2, NULL);
SELECT register(2, 'b', -1);
SELECT register(2, 'b', p_team => 9);
CREATE PROCEDURE child_first() LANGUAGE plpgsql AS $$
BEGIN INSERT INTO people VALUES (5, 'e', 1, 5); INSERT INTO teams VALUES (5); END $$;
CALL child_first(); -- error 23503

CREATE FUNCTION keeps_variables() RETURNS text LANGUAGE plpgsql AS $$
DECLARE x int := 0;
BEGIN
  UPDATE people SET age = 21;
  BEGIN
    UPDATE people SET age = 22;
    DELETE FROM teams;
    RAISE NOTICE '% people', (SELECT count(*) FROM people);
    x := x + 1;
    x := x / (x - 1);
  EXCEPTION WHEN division_by_zero THEN
    INSERT INTO teams VALUES (2);
  END;
  RETURN x || ' ' || (SELECT age FROM people WHERE id = 1);
END $$;
SELECT keeps_variables();
CREATE FUNCTION import_teams(n int) RETURNS int LANGUAGE plpgsql AS $$
DECLARE skipped int := 0;
BEGIN
  FOR i IN 0..n LOOP
    BEGIN
      INSERT INTO teams VALUES (i + 100), (i);
      EXIT WHEN i = 3;
    EXCEPTION WHEN OTHERS THEN skipped := skipped + 1;
    END;
  END LOOP;
  RETURN skipped;
END $$;
SELECT import_teams(9);
CREATE PROCEDURE rethrow() LANGUAGE plpgsql AS $$
BEGIN PERFORM fail(2); EXCEPTION WHEN OTHERS THEN INSERT INTO teams VALUES (50); RAISE; END $$;
CALL rethrow(); -- error P0001
CREATE PROCEDURE wrap() LANGUAGE plpgsql AS $$
BEGIN PERFORM fail(3);
EXCEPTION WHEN insufficient_privilege THEN RAISE 'Wrapped: %', SQLERRM; WHEN OTHERS THEN NULL;
END $$;
CALL wrap(); -- error P0001
CREATE FUNCTION nested_handlers() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  BEGIN INSERT INTO teams VALUES (60); EXCEPTION WHEN OTHERS THEN NULL; END;
  PERFORM register(60, 'undone');
  BEGIN PERFORM fail(3); EXCEPTION WHEN unique_violation THEN RETURN 'inner'; END;
EXCEPTION WHEN OTHERS THEN
  BEGIN PERFORM fail(4); EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
  RETURN SQLERRM;
END $$;
SELECT nested_handlers();
SELECT * FROM teams ORDER BY id;
SELECT * FROM people ORDER BY id;

CREATE FUNCTION failing_default(n int) RETURNS int LANGUAGE plpgsql AS $$
DECLARE x int := 1 / n; BEGIN RETURN x; EXCEPTION WHEN OTHERS THEN RETURN -1; END $$;
SELECT failing_default(0); -- error 22012
CREATE FUNCTION try_uuid(value text) RETURNS uuid LANGUAGE plpgsql AS $$
BEGIN RETURN value::uuid; EXCEPTION WHEN invalid_text_representation THEN RETURN NULL; END $$;
SELECT try_uuid('x');
SELECT try_uuid('A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11');
CREATE FUNCTION saturate(a int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN a := a * a; RETURN a; EXCEPTION WHEN numeric_value_out_of_range THEN RETURN 2147483647; END $$;
SELECT saturate(100000);
CREATE FUNCTION only_team(above int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE v int;
BEGIN
  SELECT id INTO STRICT v FROM teams WHERE id > above;
  RETURN v;
EXCEPTION WHEN NO_DATA_FOUND THEN RETURN 'none'; WHEN TOO_MANY_ROWS THEN RETURN 'many';
END $$;
SELECT only_team(0);
SELECT only_team(100);
SELECT only_team(999);
CREATE FUNCTION optional_table() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN DELETE FROM absent; RETURN true; EXCEPTION WHEN undefined_table THEN RETURN false; END $$;
SELECT optional_table();
CREATE FUNCTION partial_rows() RETURNS SETOF int LANGUAGE plpgsql AS $$
BEGIN RETURN QUERY SELECT 1; RAISE 'stop'; EXCEPTION WHEN OTHERS THEN RETURN QUERY SELECT 2; END $$;
SELECT * FROM partial_rows();
