// docs/examples/chat as its README says, with two people at it.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { launch, Pages } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer } from "../support/server.js";

const example = join(import.meta.dirname, "../../../docs/examples/chat");
const dist = mkdtempSync(join(tmpdir(), "kalam-chat-"));
const people = { anna: "Wonderland-1865", ben: "Builder-1999" };

let server: TestServer;
let pages: Pages;
let browser: Browser;
let assistant: ChildProcess;

/** Tokens end several times during a test. */
const TOKEN_SECONDS = 6;
const OFFLINE_SECONDS = process.env.KALAMDB_LONG_TESTS ? 60 : TOKEN_SECONDS + 1;

async function screenshot(page: Page, name: string): Promise<void> {
  const folder = process.env.KALAM_SCREENSHOTS;
  if (folder) await page.screenshot({ path: join(folder, `${name}.png`) });
}

beforeAll(async () => {
  server = await TestServer.start({
    KALAMDB_JWT_ACCESS_SECONDS: String(TOKEN_SECONDS),
  });
  server.shell("-f", join(example, "setup.sql"));
  const options = ["--outDir", dist, "--emptyOutDir", "--logLevel", "error"];
  execFileSync("npm", ["run", "--silent", "build", "--", ...options], {
    cwd: example,
    stdio: "inherit",
  });
  pages = new Pages(dist);
  await pages.start();
  browser = await launch();
  assistant = spawn(
    process.execPath,
    [join(example, "assistant.mjs"), server.url],
    { stdio: "inherit" },
  );
});

afterAll(async () => {
  assistant?.kill();
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
  rmSync(dist, { recursive: true, force: true });
});

async function signIn(
  user: keyof typeof people,
  url = server.url,
): Promise<Page> {
  const context = await browser.newContext({
    viewport: { width: 900, height: 640 },
  });
  onTestFinished(() => context.close());
  context.setDefaultTimeout(90_000);
  const page = await context.newPage();
  await page.goto(`${pages.url}/?server=${encodeURIComponent(url)}`);
  await page.fill("input[name=user]", user);
  await page.fill("input[name=password]", people[user]);
  await page.click("button[type=submit]");
  await page.waitForSelector(".status[data-status=live]");
  return page;
}

async function say(page: Page, body: string): Promise<void> {
  await page.fill(".composer input", body);
  await page.press(".composer input", "Enter");
}

/** What stands in the bubbles, without the time. */
const lines = (page: Page) =>
  page.$$eval(".bubble", (bubbles) =>
    bubbles.map((bubble) =>
      [...bubble.childNodes]
        .filter((node) => node.nodeType === Node.TEXT_NODE)
        .map((node) => node.textContent)
        .join(""),
    ),
  );

const shows = (page: Page, count: number) =>
  page.waitForFunction(
    (count) =>
      document.querySelectorAll(".bubble").length === count &&
      !document.querySelector(".unsent"),
    count,
  );

test("the types of the tables are those that the shell writes", () => {
  const written = server.shell("gen", "ts", "--namespace", "chat_app");
  expect(readFileSync(join(example, "src/schema.ts"), "utf8").trim()).toBe(
    written.trim(),
  );
});

test("two people chat, see each other type, and go on through a restart of the server", async () => {
  const [anna, ben] = [await signIn("anna"), await signIn("ben")];
  await say(anna, "Where shall we go this summer?");
  await shows(ben, 1);
  await say(ben, "To the sea ☀️");
  await shows(anna, 2);

  await anna.type(".composer input", "Or the mountains?");
  await ben.waitForSelector(".typing:has-text('anna is typing')");
  await screenshot(ben, "chat");
  await anna.press(".composer input", "Enter");
  await shows(ben, 3);
  await ben.waitForFunction(
    () => document.querySelector(".typing")?.textContent === "",
  );
  // Rows of a STREAM table end by themselves.
  await ben.type(".composer input", "Hm");
  await anna.waitForSelector(".typing:has-text('ben is typing')");
  await anna.waitForFunction(
    () => document.querySelector(".typing")?.textContent === "",
  );

  await server.stop("SIGKILL");
  for (const page of [anna, ben])
    await page.waitForSelector(".status[data-status=offline]");
  // They arrive in the order in which they were written.
  const unsent = ["Both, one after the other!", "First up.", "Then down."];
  for (const body of unsent) await say(anna, body);
  await anna.waitForFunction(
    () => document.querySelectorAll(".unsent").length === 3,
  );
  await screenshot(anna, "chat-offline");
  await server.start();
  for (const page of [anna, ben]) {
    await page.waitForSelector(".status[data-status=live]");
    await shows(page, 6);
    expect(await lines(page)).toEqual([
      "Where shall we go this summer?",
      "To the sea ☀️",
      "Or the mountains?",
      ...unsent,
    ]);
  }
  await anna.click("nav button:has-text('music')");
  await anna.waitForSelector(".hint");
  expect(await lines(anna)).toEqual([]);
});

test("who is offline for longer than a token lasts misses nothing, and the assistant answers", {
  timeout: 240_000,
}, async () => {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const [anna, ben] = [await signIn("anna", proxy.url), await signIn("ben")];
  const sees = (names: string) =>
    ben.waitForSelector(`.online:text-is("Here: ${names}")`);
  for (const page of [anna, ben])
    await page.click("nav button:has-text('music')");
  await sees("anna, assistant, ben");
  proxy.isRefusing = true;
  proxy.cut();
  await sees("assistant, ben");
  await say(anna, "@assistant jazz");
  await say(ben, "Jazz on the pier tonight");
  await shows(ben, 1);
  await anna.context().setOffline(true);
  await anna.waitForTimeout(OFFLINE_SECONDS * 1_000);
  proxy.isRefusing = false;
  await anna.context().setOffline(false);
  for (const page of [anna, ben]) {
    await shows(page, 3);
    expect(await lines(page)).toEqual([
      "Jazz on the pier tonight",
      "@assistant jazz",
      "First said by ben: “Jazz on the pier tonight”",
    ]);
  }
  await sees("anna, assistant, ben");
  await screenshot(anna, "chat-assistant");
  await anna.close();
  await sees("assistant, ben");
});

test("10,000 older messages come by scrolling, each once, and stay live", {
  timeout: 240_000,
}, async () => {
  const count = 10_000;
  server.shell(
    "-c",
    `INSERT INTO chat_app.messages (id, room, author, body) SELECT value, 'travel', CASE WHEN value % 3 = 0 THEN 'anna' ELSE 'ben' END, 'Postcard ' || value FROM generate_series(1, ${count})`,
  );
  const page = await signIn("anna");
  await page.click("nav button:has-text('travel')");
  await shows(page, 200);
  await page.waitForFunction(() => {
    document.querySelector(".history")?.scrollBy({ top: -1e7 });
    return !document.querySelector(".hint");
  });
  expect(await lines(page)).toEqual(
    Array.from({ length: count }, (_, index) => `Postcard ${index + 1}`),
  );
  server.shell(
    "-c",
    "DELETE FROM chat_app.messages WHERE id IN (2, 5000, 9801)",
  );
  await shows(page, count - 3);
  await screenshot(page, "chat-history");
});

test("a wrong password is told", async () => {
  const page = await browser.newPage();
  await page.goto(`${pages.url}/?server=${encodeURIComponent(server.url)}`);
  await page.fill("input[name=user]", "anna");
  await page.fill("input[name=password]", "wrong");
  await page.click("button[type=submit]");
  await page.waitForSelector("[role=alert]");
  await page.close();
});
