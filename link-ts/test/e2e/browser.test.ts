// @tier slow

import { join } from "node:path";
import type { Browser, Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import type * as Link from "../../dist/browser.js";
import { launch, open, Pages } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

declare global {
  // The globals that the page exposes to the tests.
  var link: typeof Link;
  var client: Link.KalamClient;
  var live: Link.LiveQuery<{ id: bigint; body: string }>;
}

let server: TestServer;
let pages: Pages;
let browser: Browser;

beforeAll(async () => {
  server = await TestServer.start();
  pages = new Pages(join(import.meta.dirname, "../../dist"), {
    "/index.html": `<!doctype html><script type="module">
      import * as link from "/browser.js";
      globalThis.link = link;
      globalThis.client = link.createClient({
        url: "${server.url}", auth: link.Auth.basic("root", "${server.password}"),
        reconnect: { delayFirstMs: 50, delayMaxMs: 200 },
      });
    </script>`,
    "/worker.js": `import { Auth, createClient } from "/browser.js";
      const client = createClient({ url: "${server.url}", auth: Auth.basic("root", "${server.password}") });
      client.live("SELECT * FROM web.t ORDER BY id").ready().then(
        (rows) => postMessage(rows.length), (error) => postMessage(String(error)));`,
  });
  await pages.start();
  browser = await launch();
  const page = await chat();
  await page.evaluate(async () => {
    await client.query("CREATE NAMESPACE web");
    await client.query(
      "CREATE TABLE web.t (id BIGINT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    );
  });
});

afterAll(async () => {
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
});

async function chat(): Promise<Page> {
  const { page, errors } = await open(browser, pages.url);
  await page.waitForFunction(() => globalThis.client !== undefined);
  expect(errors).toEqual([]);
  return page;
}

function rows(page: Page): Promise<[string, string][]> {
  return page.evaluate(() =>
    live.rows.map(({ id, body }) => [String(id), body]),
  );
}

async function follow(page: Page): Promise<void> {
  await page.evaluate(async () => {
    globalThis.live = client.live("SELECT id, body FROM web.t ORDER BY id");
    await live.ready();
  });
}

test("two pages see each other's writes", async () => {
  const [left, right] = [await chat(), await chat()];
  await follow(left);
  await follow(right);
  await left.evaluate(() =>
    client.insert("web.t", { id: 1n, body: "from the left 😀" }),
  );
  await right.evaluate(() =>
    client.insert("web.t", { id: 2n, body: "from the right" }),
  );
  const both = [
    ["1", "from the left 😀"],
    ["2", "from the right"],
  ];
  for (const page of [left, right]) {
    await until(async () => (await rows(page)).length === 2, "both rows");
    expect(await rows(page)).toEqual(both);
    await page.close();
  }
});

test("5,000 rows arrive in batches", async () => {
  const page = await chat();
  await page.evaluate(async () => {
    await client.query(
      "CREATE TABLE web.many (id INT PRIMARY KEY, body TEXT) WITH (TYPE='SHARED')",
    );
    await client.query(
      "INSERT INTO web.many SELECT value, 'row ' || value FROM generate_series(1, 5000)",
    );
    const many = client.live<{ id: number }>("SELECT * FROM web.many", [], {
      batchSize: 500,
    });
    const seen = (await many.ready()).map(({ id }) => id);
    if (seen.length !== 5000 || seen[4999] !== 5000)
      throw new Error(`${seen.length} rows`);
    many.close();
  });
  const batches = await page.evaluate(
    () =>
      new Promise<number[]>((resolve) => {
        const sizes: number[] = [];
        void client.subscribe(
          "web.many",
          (event) => {
            if (event.type === "initial_data_batch")
              sizes.push(event.rows.length);
            if (event.type === "live") resolve(sizes);
          },
          { batchSize: 500 },
        );
      }),
  );
  expect(batches.filter((size) => size > 0)).toEqual(Array(10).fill(500));
  await page.close();
});

test("rows enter and leave a filter, and change", async () => {
  const page = await chat();
  await page.evaluate(async () => {
    globalThis.live = client.live(
      "SELECT id, body FROM web.t WHERE body LIKE $1 ORDER BY id",
      ["in%"],
    );
    await live.ready();
    await client.insert("web.t", { id: 50n, body: "in" });
    await client.insert("web.t", { id: 51n, body: "out" });
  });
  const shows = (expected: [string, string][]) =>
    until(
      async () => JSON.stringify(await rows(page)) === JSON.stringify(expected),
      JSON.stringify(expected),
    );
  const set = (id: string, body: string) =>
    page.evaluate(
      ([id, body]) => client.update("web.t", { id: BigInt(id) }, { body }),
      [id, body] as const,
    );
  await shows([["50", "in"]]);
  await set("51", "in too");
  await shows([
    ["50", "in"],
    ["51", "in too"],
  ]);
  await set("50", "inside");
  await shows([
    ["50", "inside"],
    ["51", "in too"],
  ]);
  await set("50", "out");
  await shows([["51", "in too"]]);
  await page.evaluate(() => client.delete("web.t", { id: 51n }));
  await shows([]);
  await page.close();
});

test("values of every type round-trip, including their extremes", async () => {
  const page = await chat();
  const differing = await page.evaluate(async () => {
    await client.query(`CREATE TABLE web.everything (
      id BIGINT PRIMARY KEY, b BOOLEAN, s SMALLINT, i INT, f REAL, d DOUBLE, n DECIMAL(38,10), t TEXT,
      ts TIMESTAMP, dt DATETIME, da DATE, ti TIME, j JSON, by BYTES, u UUID, e EMBEDDING(3)
    ) WITH (TYPE='SHARED')`);
    const extremes = {
      id: 2n ** 63n - 1n,
      b: true,
      s: 32767,
      i: -2147483648,
      f: 0.5,
      d: Number.MAX_VALUE,
      n: "1234567890123456789012345678.0123456789",
      t: `emoji 😀, עברית, "quoted", \u0001 ${"x".repeat(1_000_000)}`,
      ts: new Date(1_700_000_000_123),
      dt: new Date(-1),
      da: 19_000,
      ti: 86_399_999_999,
      j: '{"a":[1,2]}',
      by: Uint8Array.of(0, 1, 255),
      u: "123e4567-e89b-12d3-a456-426614174000",
      e: [0.5, -1, 2],
    };
    const empty = Object.fromEntries(
      Object.keys(extremes).map((name) => [name, null]),
    );
    const expected = [
      { ...empty, id: -(2n ** 63n), d: Number.NaN, f: -Infinity },
      { ...empty, id: 0n, d: 5e-324, t: "" },
      extremes,
    ];
    for (const row of expected) await client.insert("web.everything", row);
    const sql = "SELECT * FROM web.everything ORDER BY id";
    const everything = client.live(sql);
    await everything.ready();
    const text = (value: unknown) =>
      JSON.stringify(value, (_, cell) =>
        typeof cell === "bigint" || Number.isNaN(cell) || cell === -Infinity
          ? `${typeof cell} ${cell}`
          : cell instanceof Uint8Array
            ? [...cell]
            : cell,
      );
    const queried = (await client.query(sql)).rows();
    const shown = everything.rows.map(({ _seq, ...row }) => row);
    everything.close();
    return [queried, shown].filter((rows) => text(rows) !== text(expected))
      .length;
  });
  expect(differing).toBe(0);
  await page.close();
});

/** A page whose network can be broken. */
async function behindProxy(): Promise<{ page: Page; proxy: FaultyProxy }> {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  const page = await chat();
  await page.evaluate(
    ([url, password]) => {
      globalThis.client = link.createClient({
        url,
        auth: link.Auth.basic("root", password),
        // The backoff is so long that only a browser event can trigger a reconnect during the test.
        reconnect: { delayFirstMs: 3_600_000, delayMaxMs: 3_600_000 },
      });
    },
    [proxy.url, server.password] as const,
  );
  await follow(page);
  return { page, proxy };
}

const has = (page: Page, id: string) =>
  until(
    async () => (await rows(page)).some(([other]) => other === id),
    `row ${id}`,
  );

test("an offline page reconnects as soon as it is online", async () => {
  const { page, proxy } = await behindProxy();
  const writer = await chat();
  // The network drops all traffic and the browser reports it, so the client detects the dead connection.
  proxy.silence(true);
  await page.context().setOffline(true);
  await page.waitForFunction(() => live.status === "offline");
  await writer.evaluate(() => client.insert("web.t", { id: 60n, body: "" }));
  proxy.cut();
  proxy.silence(false);
  await page.context().setOffline(false);
  await has(page, "60");
  expect(await page.evaluate(() => live.status)).toBe("live");
  await page.close();
  await writer.close();
  await proxy.stop();
});

test("a hidden page that lost its connection reconnects when it becomes visible", async () => {
  const { page, proxy } = await behindProxy();
  const writer = await chat();
  const frozen = await page.context().newCDPSession(page);
  const visibility = (state: "hidden" | "visible") =>
    page.evaluate((state) => {
      Object.defineProperty(document, "visibilityState", {
        configurable: true,
        get: () => state,
      });
      document.dispatchEvent(new Event("visibilitychange"));
    }, state);
  await visibility("hidden");
  await frozen.send("Page.setWebLifecycleState", { state: "frozen" });
  proxy.cut();
  await writer.evaluate(() => client.insert("web.t", { id: 61n, body: "" }));
  await frozen.send("Page.setWebLifecycleState", { state: "active" });
  await page.waitForFunction(() => live.status === "offline");
  await visibility("visible");
  await has(page, "61");
  await page.close();
  await writer.close();
  await proxy.stop();
});

test("a write that the browser resends is stored once", async () => {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  proxy.dropResponseWith = "Inserted 1 row";
  const page = await chat();
  const stored = await page.evaluate(
    async ([url, password]) => {
      const auth = link.Auth.basic("root", password);
      const own = link.createClient({ url, auth });
      await own.query(
        "CREATE TABLE web.once (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT)",
      );
      await own.insert("web.once", { body: "once" });
      return (await own.query("SELECT body FROM web.once")).rows();
    },
    [proxy.url, server.password] as const,
  );
  expect(proxy.dropResponseWith).toBeUndefined();
  expect(stored).toEqual([{ body: "once" }]);
  await page.close();
  await proxy.stop();
});

test("a page resumes after a server restart", async () => {
  const page = await chat();
  await follow(page);
  await server.stop("SIGKILL");
  await page.waitForFunction(() => live.status === "offline");
  await server.start();
  await page.waitForFunction(() => live.status === "live");
  await page.evaluate(() => client.insert("web.t", { id: 77n, body: "after" }));
  await has(page, "77");
  await page.close();
});

test("an expiring token is refreshed on the same socket", async () => {
  // Long enough for a busy machine to refresh the token in the second half of its lifetime.
  const own = await TestServer.start({ KALAMDB_JWT_ACCESS_SECONDS: "8" });
  const page = await chat();
  const seen = await page.evaluate(
    async ([url, password]) => {
      const sockets: WebSocket[] = [];
      class CountedSocket extends WebSocket {
        constructor(address: string) {
          super(address);
          sockets.push(this);
        }
      }
      const short = link.createClient({
        url,
        auth: link.Auth.basic("root", password),
        WebSocket: CountedSocket as never,
      });
      await short.query("CREATE NAMESPACE n");
      await short.query(
        "CREATE TABLE n.t (id INT PRIMARY KEY) WITH (TYPE='SHARED')",
      );
      const statuses: string[] = [];
      const rows = short.live<{ id: number }>("SELECT * FROM n.t");
      rows.onRows((_, status) => statuses.push(status));
      await rows.ready();
      // Wait until the first token has expired by the server's clock.
      const started = Date.now();
      for (let id = 0; Date.now() - started < 9_000; id += 1) {
        await short.insert("n.t", { id });
        while (rows.rows.length <= id)
          await new Promise((resolve) => setTimeout(resolve, 20));
      }
      await short.disconnect();
      return { sockets: sockets.length, statuses: [...new Set(statuses)] };
    },
    [own.url, own.password] as const,
  );
  expect(seen).toEqual({ sockets: 1, statuses: ["live", "offline"] });
  await page.close();
  await own.dispose();
});

test("the client runs in a worker", async () => {
  const page = await chat();
  const count = await page.evaluate(
    () =>
      new Promise((resolve) => {
        const worker = new Worker("/worker.js", { type: "module" });
        worker.onmessage = ({ data }) => resolve(data);
      }),
  );
  expect(count).toBeGreaterThanOrEqual(2);
  await page.close();
});

test("each commit is delivered in one call, as a consistent snapshot", async () => {
  const page = await chat();
  const deliveries = await page.evaluate(async () => {
    await client.query(
      "CREATE TABLE web.steps (id INT PRIMARY KEY); INSERT INTO web.steps VALUES (3), (4), (5)",
    );
    const top = client.live(
      "SELECT id FROM web.steps ORDER BY id DESC LIMIT 3",
    );
    const all = client.live("SELECT id FROM web.steps");
    await Promise.all([top.ready(), all.ready()]);
    const deliveries = { top: [] as string[], all: [] as number[] };
    top.onRows((rows) => deliveries.top.push(rows.map(({ id }) => id).join()));
    all.onRows((rows) => deliveries.all.push(rows.length));
    const series = "INSERT INTO web.steps SELECT value FROM generate_series";
    // The third statement overflows the server's queue, and the fourth empties the LIMIT window.
    // The last row of the fifth is outside the window.
    for (const [sql, first, count] of [
      [`${series}(6, 6)`, 6, 4],
      [`${series}(7, 506)`, 506, 504],
      [`${series}(507, 20506)`, 20506, 20504],
      ["DELETE FROM web.steps WHERE id > 20000", 20000, 19998],
      ["INSERT INTO web.steps VALUES (30000), (1)", 30000, 20000],
    ] as const) {
      await client.query(sql);
      while (top.rows[0]?.id !== first || all.rows.length !== count)
        await new Promise((resolve) => setTimeout(resolve, 10));
    }
    return deliveries;
  });
  expect(deliveries).toEqual({
    top: [
      "5,4,3",
      "6,5,4",
      "506,505,504",
      "20506,20505,20504",
      "20000,19999,19998",
      "30000,20000,19999",
    ],
    all: [3, 4, 504, 20504, 19998, 20000],
  });
  await page.close();
});
