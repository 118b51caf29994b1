-- Conditions, loops, blocks and recursion.
CREATE FUNCTION tier(points int) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  IF points >= 1000 THEN RETURN 'gold';
  ELSIF points BETWEEN 100 AND 999 THEN RETURN 'silver';
  ELSIF NOT points >= 0 THEN NULL;
  ELSE RETURN 'basic';
  END IF;
END $$;
SELECT tier(1000);
SELECT tier(100);
SELECT tier(NULL);
SELECT tier(-1); -- error 2F005

CREATE FUNCTION seat_limit(plan text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE seats int DEFAULT 0;
BEGIN
  CASE lower(plan)
    WHEN 'free', 'trial' THEN seats = 3;
    WHEN 'pro' THEN seats := 10; seats := seats * 5;
  END CASE;
  RETURN seats;
END $$;
SELECT seat_limit('TRIAL');
SELECT seat_limit('pro');
SELECT seat_limit('other'); -- error 20000
SELECT seat_limit(NULL); -- error 20000

CREATE FUNCTION fizzbuzz(n int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text := '';
BEGIN
  FOR i IN 1..n LOOP
    CASE WHEN i % 15 = 0 THEN result := result || 'FB';
         WHEN i % 3 = 0 OR i % 5 = 0 THEN result := result || CASE WHEN i % 3 = 0 THEN 'F' ELSE 'B' END;
         ELSE result := result || i;
    END CASE;
  END LOOP;
  RETURN result;
END $$;
SELECT fizzbuzz(16);
SELECT fizzbuzz(0);
SELECT fizzbuzz(NULL); -- error 22004

CREATE FUNCTION countdown(high int, step int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE i int := 99; result text;
BEGIN
  FOR i IN REVERSE high..1 BY step LOOP
    high := 0;
    result := concat_ws(',', result, i);
  END LOOP;
  RETURN format('%s then %s', result, i);
END $$;
SELECT countdown(10, 3);
SELECT countdown(10, 0); -- error 22023

CREATE FUNCTION last_integers() RETURNS int LANGUAGE plpgsql AS $$
DECLARE n int := 0;
BEGIN FOR i IN 2147483646 .. 2147483647 LOOP n := n + 1; END LOOP; RETURN n; END $$;
SELECT last_integers();

CREATE FUNCTION base36(n bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  alphabet CONSTANT text := '0123456789abcdefghijklmnopqrstuvwxyz';
  base int := length(alphabet);
  code text := '';
BEGIN
  WHILE n > 0 LOOP
    code := substr(alphabet, (n % base)::int + 1, 1) || code;
    n := n / base;
  END LOOP;
  RETURN code;
END $$;
SELECT base36(9007199254740993);
SELECT base36(NULL);

CREATE FUNCTION invite_code_length() RETURNS int LANGUAGE plpgsql AS $$
DECLARE code text := '';
BEGIN
  FOR i IN 1..6 LOOP code := code || substr('ABCDEF', floor(random() * 6 + 1)::int, 1); END LOOP;
  RETURN length(code);
END $$;
SELECT invite_code_length();

CREATE FUNCTION collatz(n int) RETURNS int LANGUAGE plpgsql AS $$
DECLARE steps int := 0;
BEGIN
  LOOP
    EXIT WHEN n = 1;
    steps := steps + 1;
    IF n % 2 = 0 THEN n := n / 2; CONTINUE; END IF;
    n := 3 * n + 1;
  END LOOP;
  RETURN steps;
END $$;
SELECT collatz(27);

CREATE FUNCTION factors(n int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE result text;
BEGIN
  <<search>>
  FOR a IN 2..n LOOP
    FOR b IN 2..n LOOP
      CONTINUE search WHEN a * b > n;
      IF a * b = n THEN result := a || 'x' || b; EXIT search; END IF;
    END LOOP;
  END LOOP search;
  RETURN result;
END $$;
SELECT factors(35);
SELECT factors(7);

CREATE FUNCTION scopes() RETURNS int LANGUAGE plpgsql AS $$
DECLARE quantity int := 30;
BEGIN
  FOR i IN 1..2 LOOP
    DECLARE quantity int := 80; fresh int;
    BEGIN
      RAISE NOTICE '% %', quantity, fresh;
      quantity := 1; fresh := i;
    END;
  END LOOP;
  RETURN quantity;
END $$;
SELECT scopes();

CREATE FUNCTION fact(n int) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN IF n <= 1 THEN RETURN 1; END IF; RETURN n * fact(n - 1); END $$;
SELECT fact(15);
CREATE FUNCTION fib(n int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN RETURN CASE WHEN n < 2 THEN n ELSE fib(n - 1) + fib(n - 2) END; END $$;
SELECT fib(9);
CREATE FUNCTION euclid(a int, b int) RETURNS int LANGUAGE sql AS $$ SELECT CASE WHEN b = 0 THEN a ELSE euclid(b, a % b) END $$;
SELECT euclid(84, 36);
CREATE FUNCTION is_even(n int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN n = 0 OR is_odd(n - 1); END $$;
CREATE FUNCTION is_odd(n int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RETURN n <> 0 AND is_even(n - 1); END $$;
SELECT is_even(7);
CREATE FUNCTION seats_or_default(seats int, plan text) RETURNS int LANGUAGE plpgsql AS $$
BEGIN RETURN coalesce(seats, seat_limit(plan)); END $$;
SELECT seats_or_default(5, 'other');
SELECT seats_or_default(NULL, 'pro');
CREATE FUNCTION composed(n int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE code text := base36(fact(n => n));
BEGIN RETURN upper(code) || tier(seat_limit('pro') * 2); END $$;
SELECT composed(6);
CREATE FUNCTION ratio(a int, b int) RETURNS int LANGUAGE plpgsql AS $$
BEGIN IF b <> 0 AND a / b > 0 THEN RETURN a / b; END IF; RETURN NULL; END $$;
SELECT ratio(1, 0);
CREATE PROCEDURE announce(n int) LANGUAGE plpgsql AS $$
BEGIN
  IF n = 0 THEN RETURN; END IF;
  CALL announce(n - 1);
  RAISE NOTICE 'level %', n;
END $$;
CALL announce(3);
