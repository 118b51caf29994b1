CREATE NAMESPACE app;

-- In a USER table, every statement is scoped to the signed-in user, so the table needs no policies.
CREATE USER TABLE app.notes (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  body TEXT NOT NULL
);
