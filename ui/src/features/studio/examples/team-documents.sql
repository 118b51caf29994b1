-- Everyone reads published documents. Only the author reads a draft, and only the author writes.
CREATE NAMESPACE IF NOT EXISTS demo;
CREATE SHARED TABLE IF NOT EXISTS demo.documents (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  author TEXT NOT NULL DEFAULT CURRENT_USER(),
  title TEXT NOT NULL,
  published BOOLEAN NOT NULL DEFAULT false
);
CREATE POLICY IF NOT EXISTS own_rows ON demo.documents USING (author = CURRENT_USER());
CREATE POLICY IF NOT EXISTS published_rows ON demo.documents FOR SELECT USING (published);

-- These accounts have no password, so nobody can sign in with them.
CREATE USER IF NOT EXISTS 'demo_ada' WITH INTERNAL;
CREATE USER IF NOT EXISTS 'demo_ben' WITH INTERNAL;
EXECUTE AS USER 'demo_ada' (INSERT INTO demo.documents (title, published) VALUES ('Handbook', true), ('Draft', false));
EXECUTE AS USER 'demo_ben' (SELECT author, title FROM demo.documents);
