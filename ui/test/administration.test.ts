// @tier slow

import { Auth, createClient } from "kalam-link";
import { expect, test } from "vitest";
import { CHAT } from "./support/chat";
import { Fixture, PASSWORD } from "./support/fixture";

const fixture = new Fixture(CHAT);

test("creates, alters, drops and restores a user, and shows it in the logs", async () => {
  const root = await fixture.visit("/users");
  const stored = () =>
    fixture.cells(
      "SELECT role, email, deleted_at IS NULL FROM system.users WHERE user_id = 'o''neil'",
    );
  await root.press("New user");
  await root.fill({
    Name: "o'neil",
    Password: PASSWORD,
    Email: "neil@example.com",
  });
  await root.confirm("Create user", "CREATE USER 'o''neil' WITH PASSWORD $1");
  await root.press("Role for o'neil");
  await root.fill({ Role: "service" });
  await root.confirm("Change role", "SET ROLE service");
  await root.sees("isolated service");
  await root.press("Impersonation for o'neil");
  await root.confirm("Grant", "GRANT IMPERSONATION TO 'o''neil'");
  expect(
    await fixture.cells(
      "SELECT can_impersonate FROM system.users WHERE user_id = 'o''neil'",
    ),
  ).toEqual([[true]]);
  await root.press("Password for o'neil");
  await root.fill({ Password: "Another-123456" });
  await root.confirm("Change password", "SET PASSWORD $1");
  await root.press("Drop o'neil");
  await root.confirm("Drop", "DROP USER");
  expect(await stored()).toEqual([["service", "neil@example.com", false]]);
  await root.inspect("users");
  await root.press("Restore o'neil");
  await root.confirm("Restore", "RESTORE USER");
  expect(
    await fixture
      .client("o'neil", "Another-123456")
      .queryOne("SELECT CURRENT_USER() AS me"),
  ).toEqual({ me: "o'neil" });
  expect(
    await root.page.evaluate(() =>
      JSON.stringify([localStorage, sessionStorage]),
    ),
  ).not.toContain("-123456");

  await root.goTo("Logs");
  await root.sees("DROP_USER");
  await root.inspect("logs");
  await root.fill({ "Search the log": "restore" });
  await expect
    .poll(async () => (await root.rows()).map((cells) => cells.slice(1, 4)))
    .toEqual([["root", "RESTORE_USER", "o'neil"]]);
  await root.fill({ "Search the log": "started" });
  await root.press("Server log");
  await root.sees(`started address=${new URL(fixture.server.url).host}`);
});

test("explains the Cluster screen on a single node", async () => {
  const root = await fixture.visit("/cluster");
  await root.sees("This server is a single node");
  await root.inspect("single-node");
});

test("kills live queries and sessions", async () => {
  const alice = fixture.client("alice");
  alice.setAutoReconnect(false);
  const [killed, other] = [
    alice.live("SELECT * FROM chat.rooms"),
    alice.live("SELECT * FROM chat.messages ORDER BY id DESC LIMIT 50"),
  ];
  await Promise.all([killed.ready(), other.ready()]);
  const [[query, session] = []] = await fixture.cells(
    "SELECT live_id, connection_id FROM system.live WHERE table_name = 'rooms'",
  );
  const root = await fixture.visit("/sessions");
  await root.sees("LIMIT 50");
  await root.inspect("sessions");
  await root.press(`Kill live query ${query}`);
  await root.confirm("Kill", "KILL LIVE QUERY");
  await expect.poll(() => killed.error?.code).toBe("SUBSCRIPTION_KILLED");
  const [[ofRoot] = []] = await fixture.cells(
    "SELECT session_id FROM system.sessions WHERE user_id = 'root'",
  );
  await expect(alice.query(`KILL SESSION '${ofRoot}'`)).rejects.toMatchObject({
    code: "NOT_FOUND",
  });
  await root.press(`Kill session ${session}`);
  await root.confirm("Kill", "KILL SESSION");
  await expect
    .poll(() =>
      fixture.cells("SELECT * FROM system.sessions WHERE user_id = 'alice'"),
    )
    .toEqual([]);
  await alice.disconnect();
});

test("flushes and compacts a table, and checks a storage", async () => {
  await fixture
    .client("alice")
    .query("INSERT INTO chat.messages (id) VALUES (1)");
  const sizes = () =>
    expect.poll(() =>
      fixture.cells(
        "SELECT hot_rows, cold_rows, segments FROM system.table_sizes WHERE table_name = 'messages'",
      ),
    );
  const root = await fixture.visit("/storage");
  await root.sees("251 rows");
  await root.press("Flush chat.messages");
  await sizes().toEqual([["0", "251", "2"]]);
  await fixture.root.query(
    "EXECUTE AS USER 'root' (UPDATE chat.messages SET body = 'edited' WHERE id < 100); STORAGE FLUSH TABLE chat.messages",
  );
  await root.press("Compact chat.messages");
  await root.page
    .getByRole("row", { name: /^compact.*completed/ })
    .locator("progress[value='1']")
    .first()
    .waitFor();
  await sizes().toEqual([["0", "251", "2"]]);
  await root.press("Check local");
  await root.sees("healthy");
  await root.inspect("storage");
});

test("shows the server's settings, API and metrics", async () => {
  const root = await fixture.visit("/settings");
  await root.sees("server.host");
  await root.inspect("settings");
  await root.press("Only changed", "checkbox");
  await root.page
    .getByRole("row", { name: /server\.port.* 0 environment/ })
    .waitFor();
  expect(await root.page.locator("main").textContent()).not.toMatch(
    new RegExp(`server\\.host|${fixture.server.password}`),
  );

  await root.command("Go to API");
  await root.reach(
    root.page.locator("summary", { hasText: /\/v1\/api\/sql(?!\/)/ }),
  );
  await root.keys("Enter");
  await root.sees("namespace_id");
  await root.inspect("api");

  await root.goTo("Metrics");
  await root.press("5 min");
  await expect
    .poll(async () => {
      await fixture.root.query(
        "EXECUTE AS USER 'root' (UPDATE chat.messages SET room_id = 2 WHERE id < 20)",
      );
      return (await root.page.locator(".newest").allInnerTexts()).filter(
        (text) => /[1-9]/.test(text),
      ).length;
    })
    .toBe(6);
  await root.inspect("metrics");
  await root.keys("Control+K");
  await root.sees("Go to Live");
  await root.inspect("palette");
  await root.keys("Escape");
  await root.command("Toggle dark mode");
  await root.page.reload();
  await expect
    .poll(() =>
      root.page.evaluate(() => document.documentElement.style.colorScheme),
    )
    .toBe("dark");
});

test("a regular user sees only their own rows and no admin screens, including on a phone", async () => {
  await fixture
    .client("alice")
    .query("INSERT INTO chat.messages (id) VALUES (1) ON CONFLICT DO NOTHING");
  const alice = await fixture.visit("/users", "alice");
  await alice.sees("Screen not found or not available to your role");
  expect(
    await alice.field("Screens").getByRole("link").allInnerTexts(),
  ).toEqual([
    "Overview",
    "SQL Studio",
    "Live",
    "Data",
    "API",
    "Exports",
    "Sessions",
  ]);
  await alice.page.setViewportSize({ width: 390, height: 800 });
  await alice.press("Menu");
  await alice.inspect("menu");
  await alice.page.setViewportSize({ width: 390, height: 800 });
  await alice.press("Data", "link");
  await alice.press("messages user", "link");
  await alice.sees(/^Rows 1–1$/);
  expect(await alice.page.locator("main").textContent()).not.toMatch(
    /invoices|View as user/,
  );
});

test("manages indexes, topics and API keys", async () => {
  await fixture.root.query(
    `CREATE USER 'worker' WITH INTERNAL ROLE service;
    CREATE SHARED TABLE chat."Orders" (id INT PRIMARY KEY, "user" TEXT, total INT, code TEXT UNIQUE)`,
  );
  const root = await fixture.visit("/indexes");
  // A query on the dropped topic can still be in flight.
  root.expectedFailures = /status of 404/;
  const indexes = () =>
    fixture.cells(
      "SELECT column_names, is_unique FROM system.indexes WHERE index_name = 'By_user'",
    );
  await root.press("New index");
  await root.sees("CREATE INDEX ON");
  await root.fill({ Table: 'chat."Orders"', "Column 1": "user" });
  await root.press("Add column");
  await root.fill({ "Column 2": "total", Name: "By_user" });
  await root.press("Descending", "checkbox");
  await root.press("Unique", "checkbox");
  await root.inspect("new-index");
  await root.confirm(
    "Create index",
    'CREATE UNIQUE INDEX "By_user" ON chat."Orders" ("user", total DESC)',
  );
  expect(await indexes()).toEqual([["user, total DESC", true]]);
  await root.sees("user, total DESC");
  // The index of the UNIQUE constraint has no button.
  expect(await root.page.getByRole("button", { name: /^Drop / }).count()).toBe(
    1,
  );
  await root.inspect("indexes");
  await root.press('Drop chat."By_user"');
  await root.confirm("Drop", "DROP INDEX");
  expect(await indexes()).toEqual([]);

  await root.goTo("Topics");
  await root.press("New topic");
  await root.fill({ Name: "Sales", Partitions: "2" });
  await root.fill({ Namespace: "chat" });
  await root.confirm("Create topic", 'CREATE TOPIC chat."Sales" PARTITIONS 2');
  await root.sees("a week, and then until acknowledged");
  await root.inspect("topics");
  await root.press("chat.Sales", "link");
  await root.press("Add source");
  await root.fill({ Table: 'chat."Orders"', Filter: "total > 0" });
  await root.confirm("Add source", "ON INSERT WHERE (total > 0)");
  const consumed = await fixture.root.query(
    `INSERT INTO chat."Orders" (id, total) VALUES (1, 5), (2, 0), (3, 7), (4, 9);
    CONSUME FROM chat."Sales" GROUP 'o''neil' FROM EARLIEST LIMIT 1`,
  );
  await fixture.root.query(
    `ACK chat."Sales" GROUP 'o''neil' PARTITION ${consumed.rows()[0]?.partition_id} OFFSETS (0)`,
  );
  const offsets = () =>
    expect.poll(async () => (await root.rows()).map((cells) => cells[1]));
  await root.press("Peek");
  await offsets().toEqual(["0", "1", "2"]);
  await root.page.getByRole("row", { name: /^o'neil 2 / }).waitFor();
  await root.press("Peek at the backlog of o'neil");
  await offsets().toEqual(["1", "2"]);
  await root.inspect("topic");
  await root.fill({ "From offset": "2" });
  await root.keys("Enter");
  await offsets().toEqual(["2"]);
  expect(
    await fixture.cells("SELECT lag, in_flight FROM system.topics"),
  ).toEqual([["2", "0"]]);
  await root.press("Drop group o'neil");
  await root.confirm("Drop", "DROP GROUP 'o''neil'");
  await root.press("Drop source chat.Orders on insert");
  await root.confirm("Drop", 'DROP SOURCE chat."Orders" ON INSERT');
  await root.press("Retention");
  await root.fill({ "Retention (hours)": "24" });
  await root.confirm("Alter topic", "SET RETENTION_HOURS 24");
  const remove = async (verb: string) => {
    await root.press(`${verb} topic`);
    await root.fill({ "Name to confirm": "chat.Sales" });
    await root.confirm(verb, `${verb.toUpperCase()} TOPIC chat."Sales"`);
  };
  await remove("Clear");
  expect(
    await fixture.cells(
      "SELECT messages, retention_hours, sources, group_id FROM system.topics",
    ),
  ).toEqual([["0", "24", "[]", null]]);
  await remove("Drop");
  await root.sees("There are no topics.");

  await root.goTo("API keys");
  await root.press("New API key");
  await root.fill({
    Name: "it's mine",
    Account: "worker",
    Expires: "2999-01-31 12:00:00",
  });
  await root.confirm("Create key", "CREATE API KEY 'it''s mine' FOR 'worker'");
  const key = String(await root.field("Secret of it's mine").textContent());
  const whoAmI = () =>
    createClient({ url: fixture.server.url, auth: Auth.jwt(key) }).queryOne(
      "SELECT CURRENT_USER() AS me",
    );
  expect(await whoAmI()).toEqual({ me: "worker" });
  await root.sees("2999-01-31 12:00 UTC");
  await root.inspect("api-keys");
  await root.press("Hide it's mine");
  expect(
    await root.page.evaluate(() =>
      JSON.stringify([localStorage, sessionStorage, document.body.textContent]),
    ),
  ).not.toContain(key);
  await root.press("Drop it's mine");
  await root.confirm("Drop", "DROP API KEY");
  await expect(whoAmI()).rejects.toMatchObject({ code: "INVALID_CREDENTIALS" });
});
