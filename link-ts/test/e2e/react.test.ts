// Tests the React hooks in Chromium. The page uses StrictMode, which mounts everything twice.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { build } from "esbuild";
import { createClient } from "kalam-link";
import type { Browser, Page } from "playwright-core";
import { renderToString } from "react-dom/server";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { KalamClient } from "../../dist/browser.js";
import { rendered } from "../react/server-rendered-page.js";
import { launch, open, Pages } from "../support/pages.js";
import { TestServer, until } from "../support/server.js";

declare global {
  // The globals that the page exposes to the tests.
  var client: KalamClient;
  var shown: string[];
}

const here = import.meta.dirname;
const readme = readFileSync(join(here, "../../README.md"), "utf8");

let server: TestServer;
let pages: Pages;
let browser: Browser;

async function bundle(code: string): Promise<string> {
  const { outputFiles } = await build({
    stdin: {
      contents: code,
      loader: "tsx",
      resolveDir: join(here, "../react"),
    },
    bundle: true,
    write: false,
    format: "esm",
    target: "es2022",
    jsx: "automatic",
    define: { "process.env.NODE_ENV": '"development"' },
  });
  return outputFiles[0]?.text ?? "";
}

beforeAll(async () => {
  server = await TestServer.start();
  const begin = `
    import { Auth, createClient } from "kalam-link";
    const client = createClient({ url: "${server.url}", auth: Auth.basic("root", "${server.password}") });
    globalThis.client = client;
    const place = document.getElementById("root");`;
  const [block] = /(?<=^```tsx\n).*?(?=^```$)/ms.exec(readme) ?? [];
  const html = (script: string) =>
    `<!doctype html><div id="root"></div><script type="module" src="${script}"></script>`;
  pages = new Pages(here, {
    "/index.html": html("/page.js"),
    "/page.js": await bundle(`${begin}
      import { show } from "./hooks-page.tsx";
      show(client, place);`),
    "/rendered.html": html("/rendered.js").replace(
      "</div>",
      `${renderToString(rendered(createClient({ url: server.url })))}</div>`,
    ),
    "/rendered.js": await bundle(`${begin}
      import { hydrateRoot } from "react-dom/client";
      import { rendered } from "./server-rendered-page.tsx";
      hydrateRoot(place, rendered(client));`),
    "/readme.html": html("/readme.js"),
    "/readme.js": await bundle(`${begin}
      ${block}
      import { createRoot } from "react-dom/client";
      createRoot(place).render(<App />);`),
  });
  await pages.start();
  browser = await launch();
  const { page } = await open(browser, pages.url);
  await page.evaluate(async () => {
    await client.query("CREATE NAMESPACE hooks");
    await client.query(
      "CREATE TABLE hooks.notes (id BIGINT PRIMARY KEY, room TEXT, body TEXT) WITH (TYPE='SHARED')",
    );
    await client.insert("hooks.notes", [
      { id: 1n, room: "lobby", body: "one" },
      { id: 2n, room: "attic", body: "two" },
      { id: 3n, room: "cellar", body: '{"a":[1]}' },
    ]);
    await client.query("CREATE NAMESPACE chat");
    await client.query(
      "CREATE TABLE chat.messages (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    );
    await client.insert("chat.messages", { id: 1n, body: "Mountains?" });
  });
  await page.close();
});

afterAll(async () => {
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
});

const shows = (page: Page, id: string, text: string) =>
  page.waitForFunction(
    ([id, text]) => document.getElementById(id as string)?.textContent === text,
    [id, text],
  );

test("useLiveQuery tracks its rows and parameters, and closes on unmount", async () => {
  const { page, errors } = await open(browser, pages.url);
  await shows(page, "live", "one");
  await page.click("#add");
  await shows(page, "live", "one,added");
  await page.click("#room");
  await shows(page, "live", "two");
  const shown = await page.evaluate(() => globalThis.shown);
  expect(shown).toContain("attic loading one");
  expect(shown).not.toContain("attic loading undefined");
  // One subscription for the mounted component, and one for the failed query.
  const count = () => page.evaluate(() => client.getSubscriptionCount());
  const before = await count();
  await page.click("#leave");
  await page.waitForFunction(() => !document.getElementById("live"));
  expect(await count()).toBe(before - 1);
  expect(errors).toEqual([]);
  await page.close();
});

test("useLiveQuery keeps the groups of an aggregate sorted", async () => {
  const { page, errors } = await open(browser, pages.url);
  const add = (id: number, room: string) =>
    page.evaluate((row) => client.insert("hooks.notes", row), { id, room });
  await add(40, "wing a");
  await shows(page, "counts", "WING A 1");
  await add(41, "wing b");
  await add(42, "wing b");
  await shows(page, "counts", "WING B 2,WING A 1");
  expect(errors).toEqual([]);
  await page.close();
});

test("parameters are compared by their values, not by their identity", async () => {
  const { page } = await open(browser, pages.url);
  await shows(page, "objects", "1 1");
  await shows(page, "modified", "lobby");
  await page.click("#room");
  await shows(page, "modified", "attic");
  await page.close();
});

test("rows from before an Activity was hidden are not reported as live", async () => {
  const { page } = await open(browser, pages.url);
  await shows(page, "shelf", "live 0");
  const count = () => page.evaluate(() => client.getSubscriptionCount());
  const before = await count();
  await page.click("#hide");
  await until(
    async () => (await count()) < before,
    "the query of the Activity closed",
  );
  await page.evaluate(async () => {
    await client.insert("hooks.notes", { id: 30n, room: "shelf", body: "" });
    globalThis.shown = [];
  });
  await page.click("#hide");
  await shows(page, "shelf", "live 1");
  expect(await page.evaluate(() => globalThis.shown)).not.toContain("live 0");
  await page.close();
});

test("useQuery runs once, and again on refetch", async () => {
  const { page } = await open(browser, pages.url);
  const rows = () =>
    page.evaluate(
      () => document.getElementById("once")?.firstChild?.textContent,
    );
  await page.waitForFunction(
    () => document.getElementById("once")?.dataset.loading === "false",
  );
  const before = Number(await rows());
  await page.evaluate(() =>
    client.insert("hooks.notes", { id: 20n, room: "x", body: "" }),
  );
  await page.click("#refetch");
  await page.waitForFunction(
    (wanted) =>
      document.getElementById("once")?.firstChild?.textContent === wanted,
    String(before + 1),
  );
  await page.close();
});

test("useQuery never shows rows for other parameters", async () => {
  const { page } = await open(browser, pages.url);
  await shows(page, "chosen", "lobby one");
  await page.click("#room");
  await shows(page, "chosen", "attic two");
  const shown = await page.evaluate(() => globalThis.shown);
  expect(shown).toContain("attic …");
  expect(shown).not.toContain("attic one");
  await page.close();
});

test("errors arrive with their codes", async () => {
  const { page } = await open(browser, pages.url);
  await shows(page, "failing", "failed NOT_FOUND TABLE_NOT_FOUND");
  await page.close();
});

test("the README's component shows and deletes rows", async () => {
  const { page, errors } = await open(browser, `${pages.url}/readme.html`);
  await page.waitForSelector("li");
  expect(await page.textContent("ul")).toBe("Mountains?");
  await page.click("li");
  await page.waitForFunction(() => !document.querySelector("li"));
  expect(errors).toEqual([]);
  await page.close();
});

test("initial rows are rendered on a server, hydrated, and replaced by live ones", async () => {
  const url = `${pages.url}/rendered.html`;
  expect(await (await fetch(url)).text()).toContain("loading rendered");
  const { page, errors } = await open(browser, url);
  await shows(page, "rendered", "live two");
  expect(errors).toEqual([]);
  await page.close();
});
