-- A schema whose dump needs ordering, quoting and rewriting.
CREATE NAMESPACE "Odd";
CREATE NAMESPACE shop;
ALTER NAMESPACE shop SET DESCRIPTION E'it''s a \\ shop;\r\n-- or not';
CREATE TABLE plain (id SERIAL PRIMARY KEY) WITH (WRITE_LEVEL='SERVICE', USE_USER_STORAGE=true);
CREATE STREAM TABLE shop.online (name TEXT) WITH (TTL_SECONDS=60, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');

CREATE SHARED TABLE "Odd"."select" (
  "primary" INT, "Check" VARCHAR(9) NOT NULL DEFAULT 'a''''b\', "constraint" DECIMAL(10, 2) DEFAULT - -1, "like" EMBEDDING(3),
  "unique" TEXT DEFAULT E'\t\u001b$$;' CHECK ("unique" <> E'\n'),
  CONSTRAINT "Key" PRIMARY KEY ("Check", "primary"), UNIQUE ("constraint")
) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC', FLUSH_POLICY='rows:10,interval:60', DELETED_RETENTION_HOURS=2);
CREATE UNIQUE INDEX "on" ON "Odd"."select" ("unique" DESC, "primary");
COMMENT ON TABLE "Odd"."select" IS 'Grüße ''; DROP TABLE plain; --';
COMMENT ON COLUMN "Odd"."select"."Check" IS E'two\nlines';

-- Foreign keys in a cycle, and a policy that needs the index of one of them.
USE shop;
CREATE SHARED TABLE people (name TEXT PRIMARY KEY, team INT);
CREATE SHARED TABLE teams (id INT PRIMARY KEY, lead TEXT REFERENCES people ON DELETE SET NULL);
ALTER TABLE people ADD FOREIGN KEY (team) REFERENCES teams ON DELETE CASCADE;
CREATE POLICY "Leads read all" ON teams FOR SELECT USING (id IN (SELECT id FROM teams WHERE lead = CURRENT_USER()))
  WITH (security_invoker = false);
CREATE POLICY edit ON people FOR UPDATE USING (name = CURRENT_USER())
  WITH CHECK (name <> '' AND team IN (SELECT t.id FROM teams t WHERE t.lead = CURRENT_USER()));
CREATE SHARED TABLE locked (id INT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC');
CREATE POLICY gone ON locked USING (true);
DROP POLICY gone ON locked;

-- Views that must keep their columns, and whose names sort before those of the views that they read.
CREATE SHARED TABLE items (id INT PRIMARY KEY, a INT, b INT, old INT);
CREATE VIEW z_all AS SELECT shop.items.* FROM shop.items;
CREATE VIEW m_listed (x, y, z, w) AS SELECT * FROM z_all;
CREATE VIEW "Odd".a_top AS SELECT x, y FROM shop.m_listed;
CREATE VIEW shadow AS WITH items AS (SELECT a + 1 AS a FROM items) SELECT items.a, i.b FROM items, shop.items i;
CREATE VIEW qualified AS SELECT *, shop.items.a AS again FROM shop.items WHERE _seq > 0;
CREATE VIEW untouched AS SELECT count(*) AS n, max(id) AS last FROM items;
ALTER TABLE items RENAME COLUMN a TO c;
ALTER TABLE items RENAME COLUMN b TO a;
ALTER TABLE items ADD COLUMN b INT;
CREATE NAMESPACE gone;
CREATE TABLE gone.dropped (id INT PRIMARY KEY);
CREATE VIEW broken AS SELECT id FROM gone.dropped WHERE 'a
DROP TABLE plain;' <> '';
DROP NAMESPACE gone CASCADE;

CREATE TOPIC changes PARTITIONS 2 RETENTION_HOURS 5;
ALTER TOPIC changes ADD SOURCE teams ON UPDATE WHERE lead <> 'it''s' WITH (PAYLOAD='diff');
ALTER TOPIC changes ADD SOURCE "Odd"."select" ON INSERT;
