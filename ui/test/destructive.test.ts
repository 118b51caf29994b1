// @tier slow

import { createClient } from "kalam-link";
import { expect, test } from "vitest";
import { destructiveStatements } from "../src/features/studio/find-destructive-statements";
import { Fixture } from "./support/fixture";

const fixture = new Fixture(
  "CREATE TABLE notes (id INT PRIMARY KEY, body TEXT); INSERT INTO notes VALUES (1, 'a'), (2, 'b')",
);

/** The client only splits the text; it sends nothing. */
const find = (sql: string) =>
  destructiveStatements(sql, createClient({ url: fixture.server.url }));

test.each([
  "drop table t",
  "-- tidy up\nDROP NAMESPACE n CASCADE",
  "-- tidy up\rDROP TABLE t",
  "ALTER TABLE t DROP COLUMN c",
  'ALTER TABLE t DROP "default"',
  "ALTER TABLE t DROP default_price",
  "ALTER TABLE t ALTER c DROP DEFAULT, DROP d",
  "CLEAR TOPIC t",
  "STORAGE DISCARD local FILE 'f'",
  "DELETE FROM t",
  "DELETE FROM t -- WHERE id = 1",
  "DELETE FROM t /* a /* b */ WHERE id = 1 */",
  "UPDATE t SET c = 'WHERE'",
  "UPDATE t SET c = E'\\' WHERE'",
  "UPDATE t SET c = $x$ WHERE $x$",
  'UPDATE t SET "where" = $1',
  "UPDATE t SET c = (SELECT max(c) FROM u WHERE id = 1)",
  "WITH u AS (SELECT 1 WHERE true) DELETE FROM t",
  "WITH d AS (DELETE FROM t RETURNING *) SELECT * FROM d WHERE true",
  "EXECUTE AS USER 'alice' (DELETE FROM t)",
  "BEGIN; DELETE FROM t; UPDATE u SET c = 1 WHERE id = 1; COMMIT",
])("needs confirmation: %s", async (sql) => {
  expect(await find(sql)).toHaveLength(1);
});

test.each([
  "SELECT 'DROP TABLE t'",
  "/* DROP TABLE t; */ SELECT 1",
  "delete from t where id = 1",
  "DELETE FROM t -- one row\rWHERE id = 1",
  "UPDATE t SET c = '--' WHERE(id = 1)",
  "ALTER TABLE t ALTER COLUMN c DROP NOT NULL",
  "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET c = 1",
  "CREATE POLICY p ON t FOR DELETE USING (true)",
  "EXECUTE AS USER 'alice' (DELETE FROM t WHERE id = 1)",
])("needs no confirmation: %s", async (sql) => {
  expect(await find(sql)).toEqual([]);
});

test("SQL Studio does not run any part of a destructive script until it is confirmed", async () => {
  const root = await fixture.visit("/sql");
  const ids = () => fixture.cells("SELECT id FROM notes ORDER BY id");
  await root.run(
    "INSERT INTO notes VALUES (3, 'c');\nUPDATE notes SET body = '';\nDROP TABLE notes",
  );
  await root.sees("Run 2 destructive statements?");
  await root.inspect("confirm");
  // Enter is not a confirmation.
  await root.keys("Enter");
  await root.sees("Run a query");
  expect(await ids()).toEqual([[1], [2]]);

  await root.run("DELETE FROM notes WHERE id = 1");
  await root.sees("Deleted 1 row");
  // The selection leaves out the WHERE clause.
  await root.fill({ SQL: "DELETE FROM notes\nWHERE id = 1" });
  await root.keys("Shift+End", "Control+Shift+Enter");
  await root.sees("DELETE without WHERE");
  await root.press("Cancel");
  expect(await ids()).toEqual([[2]]);
  await root.press("Run");
  await root.confirm("Run anyway", "DELETE FROM notes");
  await expect.poll(ids).toEqual([]);
});
