// @tier slow

import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";

const fixture = new Fixture("", { KALAMDB_JWT_ACCESS_SECONDS: "6" });

test("drafts survive a reload, token expiry, a server restart and a revoked session", async () => {
  await fixture.root.query(
    "CREATE TABLE drafts (id INT PRIMARY KEY, body TEXT)",
  );
  const alice = await fixture.visit("/data/default/drafts", "alice");
  alice.expectedFailures =
    /ERR_CONNECTION|ERR_EMPTY|WebSocket connection|status of 401/;
  const renewal = async () =>
    (
      await alice.page.waitForResponse("**/auth/refresh?session=admin")
    ).finished();
  await alice.press("Insert row");
  await alice.fill({ id: "1", body: "half a thought" });
  await alice.keys("Escape");
  await alice.press("SQL Studio", "link");
  await alice.fill({ SQL: "SELECT $1 AS kept", $1: "typed" });
  await renewal();
  await alice.page.reload();
  await renewal();
  await fixture.server.stop("SIGKILL");
  await alice.sees("Reconnecting");
  await fixture.server.start();
  await alice.page.getByText("Reconnecting").waitFor({ state: "hidden" });
  await alice.press("Run");
  await alice.seesRows([["typed"]]);

  await alice.command("default.drafts");
  await alice.press("Insert row");
  await fixture.root.query("ALTER USER 'alice' SET PASSWORD 'Another-123456'");
  await alice.sees("Your session has ended");
  await alice.fill({ Password: "Another-123456" });
  await alice.keys("Enter");
  await alice.confirm("Insert", "VALUES (1, 'half a thought')");
  expect(
    await fixture.cells("EXECUTE AS USER 'alice' (SELECT body FROM drafts)"),
  ).toEqual([["half a thought"]]);

  const window = await alice.page.context().newPage();
  await window.goto(alice.page.url());
  await window.getByText("half a thought").waitFor();
  await alice.press("Sign out");
  await window.getByText("half a thought").waitFor({ state: "detached" });
  await window.getByRole("button", { name: "Sign in" }).waitFor();
  await alice.signIn("root", fixture.server.password);
  await alice.sees("No rows");
  await alice.press("SQL Studio", "link");
  expect(await alice.field("SQL").textContent()).not.toContain("kept");
});

test("secrets in SQL Studio are not stored in the browser", async () => {
  const root = await fixture.visit("/sql");
  const stored = () => root.page.evaluate(() => JSON.stringify(localStorage));
  await root.fill({
    SQL: "ALTER USER 'alice' SET PASSWORD 'hidden;1';\nSELECT 'kept', $1;\nCREATE SINK s FROM TOPIC t TO WEBHOOK 'https://chat.example/hidden",
    $1: "hidden",
  });
  await expect.poll(stored).toContain("SELECT 'kept'");
  expect(await stored()).not.toContain("hidden");
  expect(await root.field("SQL").textContent()).toContain("hidden;1");

  await root.page.evaluate(() =>
    localStorage.setItem(
      "kalam-draft/alice/closed-tabs",
      JSON.stringify([{ sql: "ALTER USER alice SET PASSWORD $$hidden$$" }]),
    ),
  );
  await root.page.reload();
  await expect.poll(stored).not.toContain("hidden");
});
