// Runs cli/templates/editor, which uses `kalam-link/yjs` with an offline client.
// @tier slow
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import * as Y from "yjs";
import { Auth, createClient, type KalamError } from "../../dist/node.js";
import { YjsProvider } from "../../dist/yjs.js";
import { screenshot } from "../support/chat-page.js";
import { launch, newProfile, serveBeside } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

const example = join(import.meta.dirname, "../../../cli/templates/editor");
const dist = mkdtempSync(join(tmpdir(), "kalam-editor-"));
const people = { anna: "Wonderland-1865", ben: "Builder-1999" };

let server: TestServer;
let browser: Browser;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("migrate", "up", "--dir", join(example, "migrations"));
  server.shell(
    "-c",
    `CREATE USER 'anna' WITH PASSWORD '${people.anna}'; CREATE USER 'ben' WITH PASSWORD '${people.ben}';
    INSERT INTO editor.documents (id, title) VALUES ('welcome', 'Welcome'), ('plain', 'Plain'), ('large', 'Large'), ('locked', 'Locked'), ('hasty', 'Hasty');
    INSERT INTO editor.members SELECT name, id FROM editor.documents, (VALUES ('anna'), ('ben')) AS people (name)`,
  );
  const options = ["--outDir", dist, "--emptyOutDir", "--logLevel", "error"];
  execFileSync("npm", ["run", "--silent", "build", "--", ...options], {
    cwd: example,
    stdio: "inherit",
  });
  browser = await launch();
});

afterAll(async () => {
  await browser?.close();
  await server?.dispose();
  rmSync(dist, { recursive: true, force: true });
});

async function signIn(
  user: keyof typeof people,
  url: string,
  doc = "welcome",
): Promise<Page> {
  const context = await newProfile(browser);
  const page = await context.newPage();
  await page.goto(`${url}/?doc=${doc}`);
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(people[user]);
  await page.click("button[type=submit]");
  await page.waitForSelector(".cm-content");
  return page;
}

async function typeAt(
  page: Page,
  key: "Home" | "End",
  text: string,
): Promise<void> {
  await page.press(".cm-content", `Control+${key}`);
  await page.keyboard.type(text);
}

/** Waits until the editor has a text, apart from the labels of cursors. */
const shows = (page: Page, text: string) =>
  expect
    .poll(
      () =>
        page.evaluate(() => {
          const copy = document.querySelector(".cm-content")?.cloneNode(true) as
            | Element
            | undefined;
          for (const cursor of copy?.querySelectorAll(".cm-ySelectionCaret") ??
            [])
            cursor.remove();
          return copy?.textContent;
        }),
      { timeout: 90_000 },
    )
    .toBe(text);

const countUpdates = (doc: string) =>
  JSON.parse(
    server.shell(
      "-F",
      "json",
      "-c",
      `SELECT id FROM editor.updates WHERE doc = '${doc}'`,
    ),
  ).length;

test("three tabs show each other's cursors, and converge after offline reloads and concurrent compactions", async () => {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const site = await serveBeside(proxy.url, dist);
  const [anna, ben] = [
    await signIn("anna", site),
    await signIn("ben", await serveBeside(server.url, dist)),
  ];
  const tab = await anna.context().newPage();
  await tab.goto(anna.url());
  await typeAt(anna, "End", "sea");
  for (const page of [ben, tab]) await shows(page, "sea");
  await ben.waitForSelector(".cm-ySelectionInfo:text-is('anna')");
  await typeAt(ben, "Home", "the ");
  for (const page of [anna, tab]) await shows(page, "the sea");
  await anna.waitForSelector(".cm-ySelectionInfo:text-is('ben')");
  await screenshot(anna, "editor");

  proxy.setOffline(true);
  for (const page of [anna, ben])
    await page.waitForSelector(".cm-ySelectionInfo", { state: "detached" });
  await typeAt(anna, "End", " is calm");
  await shows(tab, "the sea is calm");
  await typeAt(tab, "End", " tonight");
  await shows(anna, "the sea is calm tonight");
  await typeAt(ben, "Home", "Ah, ");
  await ben.click("#compact");
  for (const page of [anna, tab]) {
    await page.reload();
    await shows(page, "the sea is calm tonight");
  }

  proxy.setOffline(false);
  const all = [anna, tab, ben];
  for (const page of all) await shows(page, "Ah, the sea is calm tonight");
  await Promise.all(all.map((page) => page.click("#compact")));
  await typeAt(ben, "End", ".");
  await shows(anna, "Ah, the sea is calm tonight.");
  await until(async () => {
    await anna.click("#compact");
    return countUpdates("welcome") === 1;
  }, "one row");
  for (const page of [
    ...all,
    await signIn("ben", await serveBeside(server.url, dist)),
  ]) {
    await shows(page, "Ah, the sea is calm tonight.");
    expect(await page.textContent("[role=alert]")).toBe("");
  }
});

test("a provider without an outbox sends a document's earlier content, and stops at a rejection", async () => {
  const client = createClient({
    url: server.url,
    auth: Auth.basic("anna", people.anna),
  });
  onTestFinished(() => client.disconnect());
  const [doc, copy] = [new Y.Doc(), new Y.Doc()];
  doc.getText().insert(0, "draft");
  const providers = [doc, copy].map(
    (one) =>
      new YjsProvider(client, one, { table: "editor.updates", docId: "plain" }),
  );
  onTestFinished(() => providers[1]?.destroy());
  await until(() => copy.getText().toString() === "draft", "the content");
  server.shell(
    "-c",
    "ALTER TABLE editor.updates ADD CONSTRAINT small CHECK (doc <> 'plain' OR octet_length(data) < 100)",
  );
  const rejection = new Promise<KalamError>((resolve) =>
    providers[0]?.onError(resolve),
  );
  doc.getText().insert(0, "x".repeat(100));
  expect((await rejection).code).toBe("CONSTRAINT_VIOLATION");
  doc.getText().insert(0, "y");
  providers[0]?.destroy();
  await client.sync();
  expect(countUpdates("plain")).toBe(1);
});

test("an update that is too large for the outbox is sent, and a rejection after a reload is shown", async () => {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const site = await serveBeside(proxy.url, dist);
  const page = await signIn("anna", site, "large");
  await page.evaluate(() => {
    const clipboardData = new DataTransfer();
    clipboardData.setData("text/plain", `${"x".repeat(99)}\n`.repeat(11_000));
    document
      .querySelector(".cm-content")
      ?.dispatchEvent(new ClipboardEvent("paste", { clipboardData }));
  });
  await until(() => countUpdates("large") === 1, "the update");

  proxy.setOffline(true);
  await page.goto(`${site}/?doc=locked`);
  await typeAt(page, "End", "a");
  await page.waitForSelector("output:text-is('Saved on this device')");
  await page.reload();
  await shows(page, "a");
  server.shell(
    "-c",
    "ALTER TABLE editor.updates ADD CONSTRAINT unlocked CHECK (doc <> 'locked')",
  );
  proxy.setOffline(false);
  await page.waitForSelector("[role=alert]:has-text('unlocked')");
});

test("the last edit before a reload survives, even if IndexedDB has not stored it", async () => {
  const page = await signIn(
    "anna",
    await serveBeside(server.url, dist),
    "hasty",
  );
  await typeAt(page, "End", "a");
  await until(() => countUpdates("hasty") === 1, "the update");
  // From now on, no transaction of this page finishes.
  await page.evaluate(
    "IDBDatabase.prototype.transaction = () => ({ objectStore: () => ({ get: () => ({}), getAll: () => ({}), getAllKeys: () => ({}) }) }); 0",
  );
  await page.keyboard.type("b");
  await page.reload();
  await shows(page, "ab");
  await until(() => countUpdates("hasty") === 2, "the last update");
  expect(await page.evaluate("Object.keys(localStorage).join()")).not.toContain(
    "kalam-link:",
  );
});
