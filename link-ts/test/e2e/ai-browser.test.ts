// Tests a plain `useChat` page in Chromium, with workers in their own processes.
// @tier slow
import { fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { build } from "esbuild";
import { Auth } from "kalam-link";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import {
  newChat,
  PASSWORD,
  startChatServer,
  storedMessages,
  storedRows,
  withoutIds,
} from "../support/ai-chat.js";
import { clientFactories } from "../support/clients.js";
import { launch, newProfile, Pages } from "../support/pages.js";
import type { TestServer } from "../support/server.js";

let server: TestServer;
let pages: Pages;
let browser: Browser;

beforeAll(async () => {
  server = await startChatServer();
  const bundle = (source: string, name: string) => ({
    entryPoints: [join(import.meta.dirname, source)],
    outfile: join(server.folder, name),
    bundle: true,
  });
  await build({ ...bundle("../react/ai-page.tsx", "page.js"), format: "esm" });
  await build({
    ...bundle("../support/ai-worker.ts", "worker.cjs"),
    platform: "node",
  });
  pages = new Pages(server.folder, {
    "/index.html":
      '<!doctype html><script type="module" src="page.js"></script>',
  });
  await pages.start();
  browser = await launch();
});

afterAll(async () => {
  await browser?.close();
  await pages?.stop();
  await server.dispose();
});

const { connect, proxiedClient } = clientFactories(() => server);
const signIn = () => connect({ auth: Auth.basic("ada", PASSWORD) });
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 60_000 });

function startWorker(...gates: string[]) {
  const worker = fork(
    join(server.folder, "worker.cjs"),
    [server.url, PASSWORD, ...gates],
    { execArgv: [] },
  );
  const exited = once(worker, "exit");
  onTestFinished(async () => {
    worker.kill("SIGKILL");
    await exited;
  });
  return worker;
}

async function open(
  query: Record<string, string>,
  prepare?: (page: Page) => void,
): Promise<Page> {
  const page = await (await newProfile(browser)).newPage();
  prepare?.(page);
  await page.goto(
    `${pages.url}?${new URLSearchParams({ url: server.url, password: PASSWORD, ...query })}`,
  );
  return page;
}

async function ask(page: Page, text: string): Promise<void> {
  await page.fill("input", text);
  await page.press("input", "Enter");
}

const messagesOf = async (page: Page) =>
  (await page.locator("li").allTextContents()).map((text) => JSON.parse(text));
const hasCount = (page: Page, count: number) =>
  eventually(() => page.locator("li").count()).toBe(count);

async function shows(page: Page, text: string, status: string): Promise<void> {
  await eventually(() => page.locator("li").last().textContent()).toContain(
    text,
  );
  await eventually(() => page.textContent("output")).toBe(status);
}

test("an answer survives a reload and a killed worker, and another browser stops it", async () => {
  const [id, db] = ["devices", signIn()];
  const worker = startWorker("tool", "text");
  const one = await open({ id });
  await ask(one, "weather");
  await shows(one, "input-available", "streaming");
  await one.reload();
  await shows(one, "input-available", "streaming");
  // Leaving a conversation aborts its request, which must not stop the answer.
  await one.click("text=Switch");
  await hasCount(one, 0);
  await one.click("text=Switch");
  const two = await open({ id, offline: "" });
  const bothShow = (text: string, status: string) =>
    Promise.all([one, two].map((page) => shows(page, text, status)));
  worker.send("tool");
  await bothShow("About weather", "streaming");

  const aborted = once(worker, "message");
  await two.click("text=Stop");
  await aborted;
  await bothShow("About weather", "ready");
  expect((await storedRows(db, id))[1]).toMatchObject({
    status: "stopped",
    text: "About weather",
    chunks: "",
  });

  await ask(two, "weather");
  for (const page of [one, two]) await hasCount(page, 4);
  await bothShow("About weather", "streaming");
  worker.kill("SIGKILL");
  // The tool has its result, so the successor never reaches that gate.
  startWorker("tool");
  await bothShow(" end", "ready");

  const reference = newChat();
  await reference.sendMessage({ text: "weather" });
  const stored = await storedMessages(db, id);
  expect(withoutIds(stored.slice(2))).toEqual(withoutIds(reference.messages));
  for (const page of [one, two])
    await eventually(() => messagesOf(page)).toEqual(stored);
});

test("a long conversation loads one page, and a long answer renders only itself", async () => {
  const [id, db] = ["long", signIn()];
  await db.query(`INSERT INTO ai.conversations (id, title) VALUES ('long', '');
    INSERT INTO ai.messages (conversation_id, id, position, role, parts)
    SELECT 'long', 'old' || n, n, CASE WHEN n % 2 = 1 THEN 'user' ELSE 'assistant' END, '[{"type":"text","text":"earlier"}]'
    FROM generate_series(1, 1000) AS numbers (n)`);
  const worker = startWorker("text");
  let received = "";
  const page = await open({ id }, (page) =>
    page.on("websocket", (socket) =>
      socket.on("framereceived", ({ payload }) => {
        received += payload;
      }),
    ),
  );
  await hasCount(page, 50);
  await ask(page, "long");
  await shows(page, "About long", "streaming");
  expect(new Set(received.match(/"old\d+"/g)).size).toBe(50);

  await page.evaluate("rendered.clear()");
  received = "";
  worker.send("text");
  await shows(page, " end", "ready");
  const answer = (await storedRows(db, id)).at(-1);
  expect(await page.evaluate("[...rendered]")).toEqual([answer?.id]);
  expect(answer?.text.length).toBeGreaterThan(20_000);
  expect(answer?.parts.length).toBeLessThan(20_200);
  // Sending the whole row with each append would take several times as much.
  expect(received.length).toBeLessThan(150_000);

  await hasCount(page, 52);
  await page.click("text=More");
  await hasCount(page, 102);
  expect(await page.evaluate("rendered.size")).toBe(51);
});

test("questions that are sent offline survive a reload, and are answered in order", async () => {
  const { proxy, setOffline } = await proxiedClient();
  setOffline(true);
  startWorker();
  const page = await open({ id: "offline", offline: "", url: proxy.url });
  for (const text of ["first", "second"]) {
    await ask(page, text);
    await shows(page, text, "submitted");
  }
  await page.waitForFunction("client.outbox.pending.length === 2");
  await page.reload();
  await shows(page, "second", "submitted");
  await hasCount(page, 2);
  setOffline(false);
  await shows(page, "About second:", "ready");
  await eventually(async () =>
    (await storedRows(signIn(), "offline")).map(
      ({ text }) => text.split(":")[0],
    ),
  ).toEqual(["first", "About first", "second", "About second"]);
  await eventually(() => messagesOf(page)).toEqual(
    await storedMessages(signIn(), "offline"),
  );
});
