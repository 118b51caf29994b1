-- The schema that both servers get.
CREATE SCHEMA shop;
CREATE TABLE authors (
  id SERIAL PRIMARY KEY,
  email VARCHAR(80) NOT NULL UNIQUE,
  name TEXT DEFAULT 'anonymous',
  active BOOLEAN NOT NULL DEFAULT true,
  joined TIMESTAMPTZ DEFAULT now()
);
CREATE TABLE books (
  id BIGINT PRIMARY KEY,
  author_id INT NOT NULL,
  title TEXT NOT NULL,
  price DECIMAL(10, 2),
  pages SMALLINT DEFAULT 1,
  CONSTRAINT has_pages CHECK (pages > 0),
  CONSTRAINT one_title UNIQUE (author_id, title),
  FOREIGN KEY (author_id) REFERENCES authors (id) ON DELETE CASCADE
);
CREATE INDEX books_by_price ON books (price DESC, title);
CREATE INDEX ON books (pages DESC) INCLUDE (title, price);
CREATE TABLE shop."Orders" (
  book_id BIGINT REFERENCES books (id),
  "Number" UUID DEFAULT gen_random_uuid(),
  weight REAL,
  score DOUBLE PRECISION,
  placed TIMESTAMP,
  due DATE,
  "time" TIME,
  details JSON,
  receipt BYTEA,
  CONSTRAINT order_key PRIMARY KEY (book_id, "Number")
);
CREATE TABLE shop.parcels (
  book_id BIGINT,
  number UUID,
  part INT,
  PRIMARY KEY (book_id, number, part),
  FOREIGN KEY (book_id, number) REFERENCES shop."Orders" (book_id, "Number") ON DELETE RESTRICT
);
CREATE UNIQUE INDEX parcels_by_part ON shop.parcels (part);
CREATE VIEW titles AS SELECT id, title FROM books;
COMMENT ON TABLE books IS 'Books in print';
COMMENT ON COLUMN books.price IS 'Without tax';
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
CREATE TRIGGER touch BEFORE INSERT OR UPDATE OF title, price ON books FOR EACH ROW WHEN (new.pages > 1) EXECUTE FUNCTION touch();
CREATE TRIGGER "Audit" AFTER DELETE ON shop.parcels FOR EACH ROW EXECUTE FUNCTION touch();
CREATE FUNCTION shop.cheap(NUMERIC, "Count" INT DEFAULT 1) RETURNS TABLE (book BIGINT, label TEXT)
  LANGUAGE sql STRICT SECURITY DEFINER SET search_path = public AS $$ SELECT id, title FROM books WHERE price < $1 $$;
CREATE FUNCTION stock() RETURNS SETOF books LANGUAGE sql AS $$ SELECT * FROM books $$;
CREATE PROCEDURE retire(book BIGINT) LANGUAGE sql AS $$ DELETE FROM books WHERE id = book $$;
