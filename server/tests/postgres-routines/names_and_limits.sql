-- Names that a variable shares with a function's column, default column names, and results at the limits.
CREATE TABLE items (id int PRIMARY KEY, kind text);
INSERT INTO items VALUES (1, 'a'), (2, 'a');
CREATE FUNCTION all_items() RETURNS SETOF items LANGUAGE sql AS $$ SELECT * FROM items $$;
CREATE FUNCTION count_first(id int) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM all_items() WHERE id = 1 $$;
SELECT count_first(1) AS one, count_first(2) AS two;
CREATE FUNCTION ids() RETURNS TABLE (id int) LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT id FROM all_items() i; END $$;
SELECT * FROM ids(); -- error 42702

CREATE FUNCTION default_names() RETURNS text LANGUAGE plpgsql AS $$
DECLARE r record; s record; item items; a int; b int; c int; d int;
BEGIN
  SELECT kind, count(*) INTO r FROM items GROUP BY kind;
  SELECT lower('A') INTO s;
  SELECT * INTO item FROM items WHERE id = 1;
  SELECT item.id, i.id, count_first(1), count_first(2) INTO a, b, c, d FROM items i WHERE i.id = 2;
  RETURN concat(r.count, s.lower, a, b, c, d);
END $$;
SELECT default_names();

CREATE FUNCTION ratio(x numeric, y numeric) RETURNS numeric LANGUAGE plpgsql AS $$ BEGIN RETURN round(x / y, 16); END $$;
SELECT ratio(1, 30000000000);

CREATE FUNCTION add_next() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO items VALUES (NEW.id + 1); RETURN NULL; END $$;
CREATE TRIGGER add_next AFTER INSERT ON items FOR EACH ROW WHEN (NEW.id < 116) EXECUTE FUNCTION add_next();
INSERT INTO items VALUES (100);
SELECT max(id) FROM items;
