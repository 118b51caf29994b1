-- Queries and writes in bodies: INTO, FOUND, records and sets.
CREATE TABLE products (id int PRIMARY KEY, name text NOT NULL UNIQUE, price numeric(10,2), stock int CHECK (stock >= 0), parent int);
CREATE TABLE orders (id int PRIMARY KEY, total numeric(10,2) DEFAULT 0);
CREATE TABLE items (order_id int REFERENCES orders ON DELETE CASCADE, product int REFERENCES products, quantity int, PRIMARY KEY (order_id, product));
CREATE TABLE archive (id int PRIMARY KEY, total numeric(10,2));
CREATE VIEW available AS SELECT id, name FROM products WHERE stock > 0;
INSERT INTO products VALUES (1, 'tea', 3.50, 10, NULL), (2, 'teapot', 24.99, 2, 1), (3, 'mug', NULL, 0, 2);

CREATE FUNCTION find_first(pattern text) RETURNS text LANGUAGE plpgsql AS $$
DECLARE v_id int := -1; v_name products.name%TYPE := 'unset';
BEGIN
  SELECT id, name INTO v_id, v_name FROM products WHERE name LIKE pattern ORDER BY id DESC;
  RAISE NOTICE '% % %', FOUND, v_id, v_name;
  RETURN v_name;
END $$;
SELECT find_first('tea%');
SELECT find_first('x');
CREATE FUNCTION find_one(pattern text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE r record;
BEGIN SELECT * FROM products WHERE name LIKE pattern INTO STRICT r; RETURN r.id; END $$;
SELECT find_one('mug');
SELECT find_one('tea%'); -- error P0003
SELECT find_one('x'); -- error P0002
CREATE FUNCTION null_tests(p int) RETURNS void LANGUAGE plpgsql AS $$
DECLARE r record; w products%ROWTYPE;
BEGIN
  SELECT * INTO r FROM products WHERE id = p;
  RAISE NOTICE '% % % %', r IS NULL, r IS NOT NULL, r.name, w.name;
END $$;
SELECT null_tests(1);
SELECT null_tests(2);
SELECT null_tests(9);
CREATE FUNCTION trace_found() RETURNS void LANGUAGE plpgsql AS $$
DECLARE r record; n int;
BEGIN
  RAISE NOTICE 'start %', FOUND;
  PERFORM 1 FROM products; RAISE NOTICE 'perform %', FOUND;
  n := (SELECT id FROM products WHERE id = 9); RAISE NOTICE 'assignment %', FOUND;
  UPDATE products SET stock = 1 WHERE id = 9; RAISE NOTICE 'update %', FOUND;
  IF EXISTS (SELECT 1 FROM products) THEN RAISE NOTICE 'condition %', FOUND; END IF;
  INSERT INTO archive VALUES (9, 0); RAISE NOTICE 'insert %', FOUND;
  INSERT INTO archive VALUES (9, 0) ON CONFLICT DO NOTHING; RAISE NOTICE 'conflict %', FOUND;
  DELETE FROM archive; RAISE NOTICE 'delete %', FOUND;
  FOR r IN SELECT * FROM archive LOOP NULL; END LOOP; RAISE NOTICE 'empty loop %', FOUND;
  FOR i IN 1..1 LOOP PERFORM * FROM archive; END LOOP; RAISE NOTICE 'loop %', FOUND;
  SELECT max(id) INTO n FROM archive; RAISE NOTICE 'aggregate %', FOUND;
END $$;
SELECT trace_found();

CREATE FUNCTION product(p int) RETURNS products LANGUAGE sql STABLE AS $$ SELECT * FROM products WHERE id = p $$;
SELECT * FROM product(1);
SELECT * FROM product(9);
CREATE FUNCTION search(term text DEFAULT NULL, take int DEFAULT 10, skip int DEFAULT 0) RETURNS SETOF products LANGUAGE sql AS $$
  SELECT * FROM products WHERE term IS NULL OR name ILIKE '%' || term || '%' ORDER BY id LIMIT take OFFSET skip
$$;
SELECT * FROM search();
SELECT * FROM search('TEA', skip => 1);
SELECT * FROM search('x');
SELECT * FROM search($1, $2); -- params ["tea", "1"]
SELECT s.name, price FROM search() AS s WHERE stock > 0 ORDER BY price DESC LIMIT 1;
SELECT count(*) AS n FROM search();
CREATE FUNCTION names() RETURNS SETOF text LANGUAGE sql AS $$ SELECT name FROM available ORDER BY 1 $$;
SELECT names();
SELECT * FROM names();
CREATE FUNCTION first_name() RETURNS text LANGUAGE sql AS $$ SELECT name FROM products ORDER BY name $$;
SELECT first_name();
CREATE FUNCTION ranking(minimum int) RETURNS TABLE (name text, place bigint) LANGUAGE plpgsql AS $$
BEGIN
  RETURN QUERY SELECT p.name, rank() OVER (ORDER BY p.stock DESC) FROM products p WHERE p.stock >= minimum ORDER BY 2;
  IF NOT FOUND THEN RETURN; END IF;
  RETURN QUERY SELECT 'all'::text, count(*) FROM products;
END $$;
SELECT * FROM ranking(1);
SELECT * FROM ranking(99);
CREATE FUNCTION ancestors(p int) RETURNS TABLE (id int, name text) LANGUAGE sql AS $$
  WITH RECURSIVE up AS (
    SELECT id, name, parent FROM products WHERE id = p
    UNION ALL SELECT x.id, x.name, x.parent FROM products x JOIN up ON x.id = up.parent)
  SELECT id, name FROM up ORDER BY id
$$;
SELECT * FROM ancestors(3);
CREATE FUNCTION breadcrumb(p int) RETURNS text LANGUAGE plpgsql AS $$
DECLARE r products;
BEGIN
  r := product(p);
  IF r.parent IS NULL THEN RETURN r.name; END IF;
  RETURN breadcrumb(r.parent) || ' > ' || r.name;
END $$;
SELECT breadcrumb(3);
CREATE FUNCTION teas() RETURNS SETOF products LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT * FROM search('tea'); END $$;
SELECT * FROM teas();
CREATE FUNCTION after_first() RETURNS SETOF int LANGUAGE sql AS $$ SELECT id FROM products WHERE name > first_name() ORDER BY id $$;
SELECT * FROM after_first();
CREATE FUNCTION running_stock() RETURNS TABLE (label text, running int) LANGUAGE plpgsql AS $$
DECLARE n int;
BEGIN
  running := 0;
  FOR label, n IN SELECT name, stock FROM products ORDER BY id LOOP
    running := running + n;
    RETURN NEXT;
  END LOOP;
END $$;
SELECT * FROM running_stock();

CREATE FUNCTION reserve(p int, amount int) RETURNS numeric LANGUAGE plpgsql AS $$
DECLARE cost numeric;
BEGIN
  UPDATE products SET stock = stock - amount WHERE id = p RETURNING price * amount INTO cost;
  RETURN cost;
END $$;
CREATE FUNCTION checkout(p_order int, cart jsonb) RETURNS orders LANGUAGE plpgsql AS $$
DECLARE line jsonb; cost numeric; result orders%ROWTYPE;
BEGIN
  INSERT INTO orders (id) VALUES (p_order) RETURNING * INTO result;
  FOR line IN SELECT jsonb_array_elements(cart) LOOP
    INSERT INTO items VALUES (p_order, (line ->> 'id')::int, (line ->> 'n')::int)
    ON CONFLICT (order_id, product) DO UPDATE SET quantity = items.quantity + excluded.quantity;
    cost := reserve((line ->> 'id')::int, (line ->> 'n')::int);
    UPDATE orders SET total = total + cost WHERE id = p_order RETURNING * INTO result;
  END LOOP;
  RETURN result;
END $$;
SELECT * FROM checkout(1, '[{"id": 1, "n": 2}, {"id": 2, "n": 1}, {"id": 1, "n": 1}]');
SELECT * FROM checkout(2, '[{"id": 1, "n": 1}, {"id": 2, "n": 5}]'); -- error 23514
SELECT * FROM checkout(2, '[{"id": 9, "n": 1}]'); -- error 23503
SELECT * FROM checkout(1, '[]'); -- error 23505
SELECT * FROM checkout($1, $2); -- params ["2", "[{\"id\": 1, \"n\": 1}]"]
SELECT * FROM products ORDER BY id;
CREATE FUNCTION receipt(p_order int) RETURNS json LANGUAGE sql AS $$
  SELECT coalesce(json_agg(json_build_object('name', p.name, 'n', i.quantity) ORDER BY p.id), '[]'::json)
  FROM items i JOIN products p ON p.id = i.product WHERE i.order_id = p_order
$$;
SELECT receipt(1);
SELECT receipt(9);
CREATE FUNCTION cancel(p_order int) RETURNS bigint LANGUAGE sql AS $$
  UPDATE products p SET stock = p.stock + i.quantity FROM items i WHERE i.product = p.id AND i.order_id = p_order;
  DELETE FROM orders WHERE id = p_order;
  SELECT count(*) FROM items;
$$;
SELECT cancel(2);
CREATE FUNCTION archive_orders() RETURNS int LANGUAGE plpgsql AS $$
DECLARE n int;
BEGIN
  WITH moved AS (DELETE FROM orders RETURNING *), kept AS (INSERT INTO archive SELECT * FROM moved RETURNING id)
  SELECT count(*) INTO n FROM kept;
  RETURN n;
END $$;
SELECT archive_orders();
CREATE PROCEDURE double_archive() LANGUAGE plpgsql AS $$
DECLARE r record;
BEGIN
  FOR r IN (SELECT * FROM archive ORDER BY id) LOOP INSERT INTO archive VALUES (r.id + 100, r.total); END LOOP;
END $$;
CALL double_archive();
SELECT * FROM archive ORDER BY id;
CREATE FUNCTION pop(p int) RETURNS SETOF archive LANGUAGE plpgsql AS $$
BEGIN RETURN QUERY DELETE FROM archive WHERE id = p RETURNING *; END $$;
SELECT * FROM pop(101);
SELECT * FROM pop(101);
CREATE FUNCTION restock() RETURNS int LANGUAGE plpgsql AS $$
DECLARE n int;
BEGIN UPDATE products SET stock = stock + 5 WHERE stock < 5; GET DIAGNOSTICS n = ROW_COUNT; RETURN n; END $$;
BEGIN;
SELECT restock();
SAVEPOINT s;
SELECT reserve(1, 1);
SELECT reserve(1, 100); -- error 23514
SELECT restock(); -- error 25P02
ROLLBACK TO s;
COMMIT;
BEGIN READ ONLY;
SELECT first_name();
SELECT reserve(1, 1); -- error 25006
ROLLBACK;

CREATE FUNCTION update_many() RETURNS int LANGUAGE plpgsql AS $$
DECLARE n int; BEGIN UPDATE products SET stock = 0 RETURNING id INTO n; RETURN n; END $$;
SELECT update_many(); -- error P0003
CREATE FUNCTION many_values() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT id FROM products); END $$;
SELECT many_values(); -- error 21000
CREATE FUNCTION wrong_field() RETURNS int LANGUAGE plpgsql AS $$
DECLARE r record; BEGIN SELECT id INTO r FROM products; RETURN r.stock; END $$;
SELECT wrong_field(); -- error 42703
CREATE FUNCTION wrong_shape() RETURNS TABLE (a int, b int) LANGUAGE plpgsql AS $$ BEGIN RETURN QUERY SELECT id FROM products; END $$;
SELECT * FROM wrong_shape(); -- error 42804
CREATE FUNCTION count_later() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM later); END $$;
SELECT count_later(); -- error 42P01
CREATE TABLE later (id int PRIMARY KEY);
SELECT count_later();
ALTER TABLE products ADD COLUMN color text DEFAULT 'red';
SELECT * FROM search();
