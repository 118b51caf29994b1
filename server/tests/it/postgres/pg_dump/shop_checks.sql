-- A psql script whose output is the same on PostgreSQL and after the move.
SELECT * FROM customers ORDER BY id;
SELECT * FROM products ORDER BY id;
SELECT * FROM orders ORDER BY status, id;
SELECT * FROM order_items ORDER BY 1, 2;
SELECT * FROM "Coupons";
SELECT * FROM revenue ORDER BY id;
SELECT * FROM order_counts ORDER BY id;

-- Counters and defaults.
INSERT INTO customers (email, name) VALUES ('cy@example.com', 'Cy') RETURNING id, tier, country, active;
INSERT INTO products (sku) VALUES ('cap') RETURNING *;
INSERT INTO orders (customer_id) VALUES (4) RETURNING id, status;
INSERT INTO "Coupons" (code) VALUES ('NEXT') RETURNING id;
INSERT INTO invoices (note) VALUES ('first') RETURNING number;
SELECT setval(pg_get_serial_sequence('invoices', 'number'), 2000);
INSERT INTO invoices (note) VALUES ('second') RETURNING number;

-- Routines, the trigger and cascades.
SELECT order_total(1);
CALL restock(1);
SELECT stock FROM products WHERE id = 1;
UPDATE orders SET status = 'paid' WHERE id < 3;
SELECT * FROM audit.status_changes ORDER BY order_id;
DELETE FROM customers WHERE id = 2;
SELECT count(*), (SELECT count(referrer_id) FROM customers) FROM order_items;

-- The catalog.
SELECT obj_description('customers'::regclass), col_description('customers'::regclass, 5);
SELECT sequencename, data_type, start_value, max_value FROM pg_sequences ORDER BY 1;
SELECT sequence_name FROM information_schema.sequences ORDER BY 1;
SELECT enumlabel, enumsortorder FROM pg_enum WHERE enumtypid = 'order_status'::regtype ORDER BY 2;
SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint
WHERE connamespace = 'public'::regnamespace AND contype IN ('p', 'u', 'f') ORDER BY 1;
SELECT indexrelname FROM pg_stat_user_indexes ORDER BY 1;
SELECT column_name, data_type, udt_schema, udt_name, character_maximum_length, identity_generation, identity_start,
    CASE WHEN column_name IN ('id', 'status', 'tags', 'attributes') THEN column_default END
FROM information_schema.columns WHERE table_name IN ('customers', 'products', 'orders', 'invoices')
ORDER BY table_name, ordinal_position;
SELECT pg_get_functiondef('restock(bigint, int)'::regprocedure), 'public.log_status()'::regprocedure, 1::bigint << 32;

-- Constraints.
\set ON_ERROR_STOP off
INSERT INTO customers (id, email, name) VALUES (1, 'new@example.com', 'x'); \echo :SQLSTATE
INSERT INTO customers (email, name) VALUES ('ADA@example.com', 'x'); \echo :SQLSTATE
UPDATE customers SET email = 'ada' WHERE id = 1; \echo :SQLSTATE
UPDATE customers SET email = 'ada@example.INVALID' WHERE id = 1; \echo :SQLSTATE
UPDATE customers SET name = ' '; \echo :SQLSTATE
UPDATE customers SET tier = 'other'; \echo :SQLSTATE
UPDATE customers SET country = 'ABC'; \echo :SQLSTATE
UPDATE orders SET status = 'lost'; \echo :SQLSTATE
INSERT INTO orders (customer_id) VALUES (99); \echo :SQLSTATE
