// Follows a user with a generated name from their email address to their rows and failures.
// @tier slow
import { expect, test } from "vitest";
import { Fixture, PASSWORD } from "./support/fixture";

const GRACE = "0b9f6a4e-3c1d-4f57-9a2e-7d8c5b1e6f30";
const EMAIL = "grace@example.com";
const ANSWER = "A compiler translates a program into another language. ".repeat(
  3,
);

const fixture = new Fixture(`
  CREATE USER '${GRACE}' WITH PASSWORD '${PASSWORD}' EMAIL '${EMAIL}';
  CREATE NAMESPACE ai;
  CREATE USER TABLE ai.turns (id UUID PRIMARY KEY DEFAULT UUID_V7(), conversation_id UUID DEFAULT UUID_V7(), answer TEXT);
  CREATE TOPIC ai.questions; ALTER TOPIC ai.questions ADD SOURCE ai.turns ON INSERT WITH (ordering_key = 'conversation_id');
  EXECUTE AS USER '${GRACE}' (INSERT INTO ai.turns (answer) VALUES ('${ANSWER}'), ('Yes.'))`);

test("leads from an email address to the user's usage, failed statements, sessions and rows", async () => {
  const grace = fixture.client(GRACE);
  await expect(
    grace.query("SELECT * FROM ai.trns WHERE answer = $1", ["private"]),
  ).rejects.toThrow();
  await using live = grace.live("SELECT id FROM ai.turns");
  await live.ready();
  const root = await fixture.visit("/users");
  await root.press(EMAIL, "link");
  await root.sees("Unlimited");
  await root.inspect("user-activity");

  await root.press("Failed statements");
  await expect
    .poll(async () => (await root.rows()).map((cells) => cells.slice(1, 3)))
    .toEqual([[EMAIL, "TABLE_NOT_FOUND"]]);
  await root.sees("SELECT * FROM ai.trns WHERE answer = $1");
  await root.inspect("failed-statements");

  await root.goTo("Users");
  await root.press(EMAIL, "link");
  await root.press("Sessions");
  await root.sees("SELECT id FROM ai.turns");
  await root.inspect("user-sessions");

  await root.press(EMAIL, "link");
  await root.press("Rows");
  await root.press("turns user", "link");
  await root.sees(`You are reading and writing as ${EMAIL}`);
  await root.sees("Yes.");
  const width = async (name: string) =>
    (await root.page.getByRole("columnheader", { name }).boundingBox())
      ?.width ?? 0;
  expect(await width("answer")).toBeGreaterThan(
    2 * (await width("conversation_id")),
  );
  await root.inspect("user-rows");
});

test("offers the rows of all users, audits that read, and accepts an email address", async () => {
  const root = await fixture.visit("/data/ai/turns");
  await root.sees("No rows of your own");
  await root.inspect("no-own-rows");
  const audited = async () =>
    (
      await fixture.cells(
        "SELECT 1 FROM system.audit_log WHERE action LIKE '%ALL_USERS%'",
      )
    ).length;
  expect(await audited()).toBe(0);
  await root.press("Show the rows of all users");
  await expect
    .poll(async () => (await root.rows()).map(([user]) => user))
    .toEqual([EMAIL, EMAIL]);
  expect(await audited()).toBe(1);
  await root.inspect("all-users");

  await root.goTo("SQL Studio");
  await root.fill({ "Run as user": "Grace@example.com" });
  await root.run("SELECT CURRENT_USER()");
  await root.seesRows([[GRACE]]);
});

test("warns about failed messages, and retries or drops them", async () => {
  await fixture.root.query(`CONSUME FROM ai.questions GROUP 'assistant' FROM EARLIEST;
    ACK ai.questions GROUP 'assistant' OFFSETS (0, 1) FAILED 'the storage quota is full <b>'`);
  const root = await fixture.visit("/");
  await root.sees("2 failed messages.");
  await root.inspect("overview-failed-messages");
  await root.goTo("Topics");
  await root.press("ai.questions", "link");
  await root.sees("the storage quota is full <b>");
  await root.sees(EMAIL);
  await root.inspect("failed-messages");
  await root.press("Drop message 0 of assistant");
  await root.confirm(
    "Drop",
    "DROP FAILED FOR GROUP 'assistant' PARTITION 0 OFFSETS (0)",
  );
  await root.press("Retry all of assistant");
  await root.confirm("Retry", "RETRY FAILED FOR GROUP 'assistant'");
  await root.sees("No message has failed.");
  expect(await fixture.cells("SELECT lag, failed FROM system.topics")).toEqual([
    ["1", "0"],
  ]);
});

test("a new table gets a foreign key with the type of the referenced key", async () => {
  const root = await fixture.visit("/data");
  await root.press("New table");
  await root.fill({
    "Table name": "ratings",
    Namespace: "ai",
    "Column name": "turn_id",
  });
  await root.fill({ References: "ai.turns", "On delete": "ON DELETE CASCADE" });
  await root.inspect("new-table-foreign-key");
  await root.confirm(
    "Create table",
    /turn_id UUID REFERENCES ai.turns ON DELETE CASCADE/i,
  );
  const orphan = fixture.root.query(
    "INSERT INTO ai.ratings (turn_id) VALUES (UUID_V7())",
  );
  await expect(orphan).rejects.toMatchObject({ code: "CONSTRAINT_VIOLATION" });
});
