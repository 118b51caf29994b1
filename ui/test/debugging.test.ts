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
  await root.sees("10 GB");
  await root.inspect("user-activity");

  await root.press("Failed statements");
  await expect
    .poll(async () => (await root.rows()).map((cells) => cells.slice(1, 3)))
    .toEqual([[EMAIL, "TABLE_NOT_FOUND"]]);
  await root.sees("SELECT * FROM ai.trns WHERE answer = $1");
  await root.inspect("failed-statements");
  await root.fill({ "Search the log": "ai.turns" });
  await root.press("Totals");
  await root.sees("SELECT id FROM ai.turns");
  await root.fill({ "Search the log": "no such statement" });
  await root.press("Slow statements");
  await root.sees("No log entries");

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
  await root.fill({ "Filter column": "answer", "Filter value": "Yes." });
  await root.press("Filter");
  await root.seesRows([
    [EMAIL, "Yes.", expect.any(String), expect.any(String)],
  ]);
  await root.inspect("all-users");

  await root.goTo("SQL Studio");
  await root.fill({ "Run as user": "Grace@example.com" });
  await root.run("SELECT CURRENT_USER()");
  await root.seesRows([[GRACE]]);
});

test("warns if no worker has started", async () => {
  await fixture.root.query(
    "ALTER TOPIC ai.questions SET MAX_ATTEMPTS 3 FOR GROUP 'assistant'",
  );
  const root = await fixture.visit("/");
  await root.sees("Messages of ai.questions are waiting for a worker.");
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

  // The retried message waits too long, once the limit is shortened.
  await root.page.route("**/v1/api/sql", (route) =>
    route.continue({
      postData: route
        .request()
        .postData()
        ?.replaceAll("'5 minutes'", "'0 minutes'"),
    }),
  );
  await root.goTo("Overview");
  await root.sees("Messages of ai.questions are waiting for a worker.");
});

test("the audit log hides a worker's records until asked, except denials", async () => {
  await fixture.root.query(
    `CREATE USER bot WITH PASSWORD '${PASSWORD}' ROLE service; GRANT IMPERSONATION TO bot`,
  );
  const bot = fixture.client("bot");
  await bot.as("alice").query("SELECT * FROM ai.turns");
  await expect(bot.as("root").query("SELECT 1")).rejects.toThrow();
  const root = await fixture.visit("/logs");
  await root.fill({ "Search the log": "EXECUTE_AS" });
  const results = async () =>
    (await root.rows())
      .filter((cells) => cells[1] === "bot")
      .map((cells) => cells[4])
      .sort();
  await expect.poll(results).toEqual(["denied"]);
  await root.press("Show impersonation by services", "checkbox");
  await expect.poll(results).toEqual(["allowed", "denied"]);
});

test("a purged user cannot be restored", async () => {
  await fixture.root.query(
    "CREATE USER gone WITH INTERNAL; DROP USER gone PURGE",
  );
  const root = await fixture.visit("/users");
  await root.sees("purged");
  expect(
    await root.page.getByRole("button", { name: "Restore gone" }).count(),
  ).toBe(0);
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
