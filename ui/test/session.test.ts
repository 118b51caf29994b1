import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { Fixture } from "./support/fixture";
import { KeyboardDriver } from "./support/keyboard-driver";

const fixture = new Fixture("", { KALAMDB_JWT_ACCESS_SECONDS: "6" });

test("guides a new user from sign-in to a first table, within the bundle size budgets", async () => {
  const root = await KeyboardDriver.open(
    fixture.browser,
    `${fixture.server.url}/ui`,
  );
  root.expectedFailures = /status of 401/;
  const fetched = async () => {
    const urls = await root.page.evaluate(() =>
      performance.getEntriesByType("resource").map(({ name }) => name),
    );
    const files = new Set([
      "index.html",
      ...urls.flatMap((url) => url.split("/ui/")[1] ?? []),
    ]);
    return [...files].reduce(
      (sum, file) =>
        sum +
        readFileSync(join(import.meta.dirname, "../dist", `${file}.gz`)).length,
      0,
    );
  };
  await root.sees("root-credential");
  const shell = await fetched();
  await root.inspect("sign-in");
  await root.fill({ "User name": "root", Password: "not the password" });
  await root.keys("Enter");
  await root.sees("invalid user name or password");
  await root.signIn("root", fixture.server.password);
  await root.sees("Your database is ready");
  await root.inspect("first-run");
  await root.press("Open an example");
  await root.press("Format");
  await root.sees(/^SELECT$/);
  await root.command("Run");
  await root.download("Export Parquet");
  expect(await fixture.cells("SELECT count(*) FROM demo.notes")).toEqual([
    ["2"],
  ]);
  const studio = (await fetched()) - shell;
  console.log(`gzip: shell ${shell} bytes, SQL Studio ${studio} more`);
  expect(shell).toBeLessThanOrEqual(180_000);
  expect(studio).toBeLessThanOrEqual(400_000);
});

test("drafts survive a reload, token expiry, a server restart and a revoked session", async () => {
  await fixture.root.query(
    "CREATE TABLE drafts (id INT PRIMARY KEY, body TEXT)",
  );
  const alice = await fixture.visit("/data/default/drafts", "alice");
  alice.expectedFailures =
    /ERR_CONNECTION|ERR_EMPTY|WebSocket connection|status of 401/;
  const renewal = async () =>
    (await alice.page.waitForResponse("**/auth/refresh")).finished();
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
  await window.getByText("Your session has ended").waitFor();
  await alice.signIn("root", fixture.server.password);
  await alice.sees("No rows");
  await alice.press("SQL Studio", "link");
  expect(await alice.field("SQL").textContent()).not.toContain("kept");
});

test("serves a strict content security policy, and assets with or without gzip", async () => {
  const get = (path: string, headers = {}) =>
    fetch(fixture.server.url + path, { headers });
  const page = await get("/ui/data/a/b");
  expect(page.headers.get("content-security-policy")).toMatch(
    /^default-src 'none'(?!.*'unsafe-)/,
  );
  const [script = ""] = /\/ui\/assets\/[^"]+\.js/.exec(await page.text()) ?? [];
  const [packed, plain] = [
    await get(script),
    await get(script, { "accept-encoding": "identity" }),
  ];
  expect(
    [packed, plain].map(({ headers }) => headers.get("content-encoding")),
  ).toEqual(["gzip", null]);
  expect(await plain.text()).toBe(await packed.text());
  expect(
    (await get(script, { "if-none-match": plain.headers.get("etag") })).status,
  ).toBe(304);
  expect((await get("/ui/assets/missing.js")).status).toBe(404);
});
