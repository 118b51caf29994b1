CREATE EXTENSION unaccent
CREATE TABLE lists (id int PRIMARY KEY, name text)
INSERT INTO lists SELECT n, 'List ' || n FROM generate_series(0, 5) n
CREATE FUNCTION first_list(prefix text DEFAULT '') RETURNS text LANGUAGE plpgsql AS $$ DECLARE r text; BEGIN SELECT name INTO r FROM lists ORDER BY id; RETURN prefix || r; END $$
CREATE FUNCTION token(size int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r text := ''; BEGIN FOR i IN 1..size LOOP r := r || chr(97 + floor(random() * 26)::int); END LOOP; RETURN r; END $$
CREATE TABLE items (id int PRIMARY KEY, list int REFERENCES lists ON DELETE SET NULL, name text, price numeric(6, 2), total numeric(8, 1) GENERATED ALWAYS AS (price * coalesce(list, 1)) STORED CHECK (total < 20), label text DEFAULT upper(first_list('>')), code text NOT NULL UNIQUE DEFAULT token(16), edits int DEFAULT 0)
ALTER TABLE items ADD COLUMN words tsvector GENERATED ALWAYS AS (to_tsvector('english', coalesce(name, ''))) STORED NOT NULL
CREATE INDEX ON items USING gin (words)
CREATE INDEX ON items (total)
CREATE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.edits := NEW.edits + 1; NEW.price := NEW.price + 0.25; RETURN NEW; END $$
-- rejected
INSERT INTO items (id, total) VALUES (1, 2)
INSERT INTO items (id, total) SELECT 1, 2
UPDATE items SET total = 1
ALTER TABLE items ADD COLUMN twice numeric(9, 1) GENERATED ALWAYS AS (total * 2) STORED
ALTER TABLE items ADD COLUMN at timestamptz GENERATED ALWAYS AS (now()) STORED
ALTER TABLE items ADD COLUMN other int DEFAULT missing()
ALTER TABLE items ALTER total SET DEFAULT 1
ALTER TABLE items ALTER price TYPE int
ALTER TABLE items DROP COLUMN price
DROP FUNCTION token
-- random
INSERT INTO items (id, list, name, price) VALUES ({n}, {n}, 'the {w} cats', {n}.15), (1{n}, NULL, '{w} dogs', {n}) RETURNING total, label, words
INSERT INTO items VALUES ({n}, {n}, '{w}', 1.5, DEFAULT, 'own') ON CONFLICT (id) DO UPDATE SET price = items.price + excluded.total RETURNING total
UPDATE items SET price = price + {n}, total = DEFAULT WHERE id > {n}
UPDATE items SET name = nullif('{w} running', 'a running') WHERE id = {n} RETURNING words
DELETE FROM items WHERE total > {n}
DELETE FROM lists WHERE id = {n}
INSERT INTO lists VALUES ({n}, '{w}')
ALTER TABLE items ADD COLUMN IF NOT EXISTS size int GENERATED ALWAYS AS (length(name) + id) STORED
ALTER TABLE items DROP COLUMN IF EXISTS size
ALTER TABLE items RENAME price TO cost; CREATE OR REPLACE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.edits := NEW.edits + 1;NEW.cost := NEW.cost + 0.25;RETURN NEW;END $$; UPDATE items SET cost = {n} WHERE id = {n}; ALTER TABLE items RENAME cost TO price; CREATE OR REPLACE FUNCTION count_edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.edits := NEW.edits + 1;NEW.price := NEW.price + 0.25;RETURN NEW;END $$
CREATE TRIGGER count_edit BEFORE UPDATE OF total, price ON items FOR EACH ROW EXECUTE FUNCTION count_edit()
DROP TRIGGER count_edit ON items
SELECT id FROM items WHERE words @@ to_tsquery('english', 'cat | run & !{w}') ORDER BY id
SELECT length(words), words || words, length(words || words || to_tsvector('{w}')), length(words::text) FROM items ORDER BY id
SELECT id, length(v), v || words FROM (SELECT id, words, to_tsvector('english', 'dogs run') AS v FROM items) AS sub WHERE length(words) < {n} ORDER BY id
SELECT id, length(v), v || words, sum(length(words)) FROM (SELECT id, words, to_tsvector('english', 'dogs run') AS v FROM items) AS sub GROUP BY GROUPING SETS ((id, v, words)) ORDER BY id
SELECT unaccent('{w} Œuvre für Łódź – © “ß”'), unaccent('unaccent', name) FROM items ORDER BY id
-- state
SELECT to_jsonb(items) - 'code' - 'price' - 'total', price, total, length(code) FROM items ORDER BY id
-- compared
SELECT column_name, is_generated, udt_name FROM information_schema.columns WHERE table_name = 'items' ORDER BY 1
SELECT md5(string_agg(ltrim(unaccent(chr(n))), '' ORDER BY n)) FROM generate_series(32, 13000) n
ALTER TABLE items DROP COLUMN name CASCADE
DROP FUNCTION first_list CASCADE
SELECT column_name, column_default IS NULL FROM information_schema.columns WHERE table_name = 'items' ORDER BY 1
