-- In a USER table, each user sees only their own rows.
CREATE NAMESPACE IF NOT EXISTS demo;
CREATE USER TABLE IF NOT EXISTS demo.notes (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  body TEXT NOT NULL,
  written_at TIMESTAMP DEFAULT NOW()
);
INSERT INTO demo.notes (body) VALUES ('Hello'), ('Put the cursor in the SELECT and press Watch live');
SELECT * FROM demo.notes ORDER BY id;
