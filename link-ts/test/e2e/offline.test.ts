// `kalam-link/offline` in Chromium, with IndexedDB and several tabs. The executor's simulation covers the races.
import { join } from "node:path";
import type { Browser, BrowserContext, Page } from "playwright-core";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { launch, newProfile, Pages } from "../support/pages.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer } from "../support/server.js";

// `shown` has the titles of the optimistic query, with a `*` after each pending one.
const PAGE = `<!doctype html><script type="module">
  import { Auth, createOfflineClient, isPending } from "/offline.js";
  const { url, user, signedIn = user, password, ...options } = JSON.parse(new URLSearchParams(location.search).get("options"));
  navigator.storage.persist = async () => (globalThis.isPersistent = true);
  globalThis.login = { user: signedIn, password };
  globalThis.opening = createOfflineClient({
    url, user, name: "test", namespace: "app", keys: { tasks: ["id"], big: ["id"] }, ...options,
    auth: () => Auth.basic(login.user, login.password), reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
  }).then((client) => {
    const optimistic = { table: "tasks", map: (row) => (row.done ? undefined : row) };
    const tasks = client.live("SELECT * FROM tasks WHERE done IS NOT TRUE ORDER BY title", [], { optimistic });
    const [errors, history] = [[], []];
    const shown = () => tasks.rows.map((row) => row.title + (isPending(row) ? "*" : "")).join();
    client.onError(({ code }) => errors.push(code));
    tasks.onRows(() => history.at(-1) === shown() || history.push(shown()));
    const add = (id, title, more) => client.outbox.insert("tasks", { id, title, ...more }).then(() => {});
    Object.assign(globalThis, { client, outbox: client.outbox, tasks, errors, seen: history, shown, add });
  });
  globalThis.stored = (mode, use) => new Promise((resolve) => {
    const opened = indexedDB.open('kalam-link:["test","' + user + '"]');
    opened.onsuccess = ({ target: { result: database } }) => {
      const transaction = database.transaction(database.objectStoreNames[0], mode);
      const value = use(transaction.objectStore(database.objectStoreNames[0]));
      transaction.oncomplete = () => resolve(value, database.close());
    };
  });
  globalThis.dump = async () => {
    const [keys, values] = await stored("readonly", (store) => [store.getAllKeys(), store.getAll()]);
    return Object.fromEntries(keys.result.map((key, index) => [key, values.result[index]]));
  };
</script>`;

let server: TestServer;
let pages: Pages;
let browser: Browser;
let users = 0;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE SHARED TABLE app.big (id INT PRIMARY KEY, body TEXT) WITH (ACCESS_LEVEL='PUBLIC');
    CREATE USER TABLE app.tasks (id BIGINT PRIMARY KEY, title TEXT NOT NULL, done BOOLEAN, at TIMESTAMP)`,
  );
  pages = new Pages(join(import.meta.dirname, "../../dist"), {
    "/index.html": PAGE,
  });
  await pages.start();
  browser = await launch();
});

afterAll(async () => {
  await browser?.close();
  await pages?.stop();
  await server?.dispose();
});

/** The browser profile and the network of a new user. */
class Device {
  readonly user = `user${++users}`;
  readonly proxy = new FaultyProxy(server.url);
  context!: BrowserContext;

  static async start(): Promise<Device> {
    const device = new Device();
    server.shell(
      "-c",
      `CREATE USER '${device.user}' WITH PASSWORD '${server.password}' ROLE 'user'`,
    );
    await device.proxy.start();
    onTestFinished(() => device.proxy.stop());
    device.context = await newProfile(browser);
    return device;
  }

  async openTab(options: object = {}): Promise<Page> {
    const page = await this.context.newPage();
    const all = {
      url: this.proxy.url,
      user: this.user,
      password: server.password,
      ...options,
    };
    await page.goto(
      `${pages.url}/?options=${encodeURIComponent(JSON.stringify(all))}`,
    );
    await page.evaluate("opening");
    return page;
  }

  /** Returns the titles that the server has, in the order of their last changes. */
  titles(): string {
    const sql = `EXECUTE AS USER '${this.user}' (SELECT title FROM app.tasks ORDER BY _seq)`;
    return JSON.parse(server.shell("-F", "json", "-c", sql))
      .map(({ title }: { title: string }) => title)
      .join();
  }
}

/** Waits until an expression, which may be asynchronous, has a value. Timers poll, because a hidden tab has no frames. */
const becomes = (page: Page, expression: string, value: unknown) =>
  expect
    .poll(() => page.evaluate(expression), {
      timeout: 90_000,
      message: expression,
    })
    .toEqual(value);
const shows = (page: Page, titles: string) => becomes(page, "shown()", titles);
const isStored = (page: Page, text: string, isExpected = true) =>
  becomes(
    page,
    `dump().then((all) => Object.entries(all).some(([key, value]) => key.startsWith("result/") && value.includes("${text}")))`,
    isExpected,
  );
const failureOf = (page: Page, call: string) =>
  page.evaluate(`${call}.then(() => "none", ({ code }) => code)`);

async function reload(page: Page): Promise<void> {
  await page.reload();
  await page.evaluate("opening");
}

test("stored rows and pending writes of two tabs survive a reload, and commit once and in order", async () => {
  const device = await Device.start();
  const [first, second] = [await device.openTab(), await device.openTab()];
  await first.evaluate(
    "client.query(`INSERT INTO tasks VALUES (1, 'b', false, '2024-01-02 03:04:05.000006'), (2, 'd', false, NULL), (3, 'x', false, NULL)`)",
  );
  for (const page of [first, second]) await shows(page, "b,d,x");
  await isStored(first, "1704164645000006");
  device.proxy.setOffline(true);
  await first.evaluate("add(4, 'c', { at: new Date(5) })");
  await second.evaluate(
    "outbox.update('tasks', { id: 2n }, { title: 'a' }).then(() => {})",
  );
  await first.evaluate(
    "outbox.update('tasks', { id: 3 }, { done: true }).then(() => {})",
  );
  await second.evaluate(
    "add(5, 'e').then(() => outbox.delete('tasks', { id: 5 })).then(() => {})",
  );
  await shows(second, "a*,b,c*");
  await reload(first);
  await shows(first, "a*,b,c*");
  expect(
    await first.evaluate(
      "[tasks.status, outbox.pending.length, tasks.rows[2].id === 4n, +tasks.rows[2].at]",
    ),
  ).toEqual(["offline", 5, true, 5]);
  await becomes(first, "outbox.error?.code", "UNREACHABLE");

  await first.evaluate("seen.length = 0");
  device.proxy.dropResponseWith = '"outcomes"';
  device.proxy.setOffline(false);
  for (const page of [first, second]) await shows(page, "a,b,c");
  expect(device.titles()).toBe("b,c,a,x");
  expect(
    await first.evaluate(
      "[...new Set(seen.map((titles) => titles.replaceAll('*', '')))]",
    ),
  ).toEqual(["a,b,c"]);
  expect(
    await first.evaluate("[outbox.pending, outbox.rejected, outbox.error]"),
  ).toEqual([[], [], undefined]);
});

test("another tab sends the writes of a closed tab", async () => {
  const device = await Device.start();
  const [first, second] = [await device.openTab(), await device.openTab()];
  await first.route("**/writes", () => {});
  await first.evaluate("add(1, 'a')");
  await first.close();
  await shows(second, "a");
});

test("rejected writes are rolled back and kept with their data, and later writes continue", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  server.shell("-c", "ALTER TABLE app.tasks ADD COLUMN extra INT");
  device.proxy.setOffline(true);
  await page.evaluate(
    "Promise.all([add(1, 'a'), add(2, 'b', { extra: 1 }), outbox.update('tasks', { id: 2n ** 53n + 1n }, { title: 'x' }), add(3, 'c')]).then(() => {})",
  );
  await shows(page, "a*,b*,c*");
  server.shell("-c", "ALTER TABLE app.tasks DROP COLUMN extra");
  device.proxy.setOffline(false);
  await shows(page, "a,c");
  expect(
    await failureOf(
      page,
      "outbox.insert('tasks', { id: 1, title: 'again' }).then((write) => write.committed())",
    ),
  ).toBe("CONSTRAINT_VIOLATION");
  expect(
    await failureOf(page, "outbox.insert('tasks', { title: 'no key' })"),
  ).toBe("INVALID_INPUT");
  expect(await failureOf(page, "add(4, 'x'.repeat(1 << 20))")).toBe(
    "STATEMENT_TOO_LARGE",
  );
  await page.evaluate("outbox.dismiss(outbox.rejected[2].id)");
  await becomes(page, "outbox.rejected.length", 2);
  await reload(page);
  const rejected = await page.evaluate(
    "outbox.rejected.map(({ error, patches }) => [error.code, patches[0].values.title])",
  );
  expect(rejected).toEqual([
    ["INVALID_SQL", "b"],
    ["NOT_FOUND", "x"],
  ]);
  expect(await page.evaluate("outbox.rejected[1].params")).toContain(
    "9007199254740993",
  );
});

test("the outbox waits for a missing route, an expired session and the right user", async () => {
  const [device, other] = [await Device.start(), await Device.start()];
  const page = await device.openTab({ signedIn: other.user });
  await page.evaluate("add(1, 'a')");
  await becomes(page, "outbox.error?.code", "INVALID_CREDENTIALS");
  expect(await page.evaluate("tasks.status")).not.toBe("live");
  await page.close();
  const again = await device.openTab({ password: "Wrong-password-1" });
  await becomes(again, "outbox.error?.code", "INVALID_CREDENTIALS");
  await again.route("**/writes", (route) =>
    route.fulfill({
      status: 404,
      headers: { "access-control-allow-origin": "*" },
    }),
  );
  await again.evaluate(
    `login.password = "${server.password}", client.connect()`,
  );
  await becomes(again, "outbox.error?.code", "PROTOCOL");
  expect([device.titles(), other.titles()]).toEqual(["", ""]);
  await again.unrouteAll();
  await again.evaluate("dispatchEvent(new Event('online')), outbox.flush()");
  expect([device.titles(), other.titles()]).toEqual(["a", ""]);
});

test("close keeps the data, and erase deletes it and closes all tabs", async () => {
  const device = await Device.start();
  const [first, second] = [await device.openTab(), await device.openTab()];
  // The result is saved when the row arrives, and again when `sync` has confirmed the write.
  await isStored(first, "ack");
  await first.waitForTimeout(1_000);
  await first.evaluate("add(1, 'a')");
  for (const page of [first, second]) await shows(page, "a");
  device.proxy.setOffline(true);
  await first.evaluate("add(2, 'b').then(() => client.close())");
  expect(await failureOf(first, "add(3, 'c')")).toBe("DISCONNECTED");
  await reload(first);
  await shows(first, "a,b*");
  expect(await failureOf(first, "client.erase()")).toBe("CONFLICT");
  await first.evaluate("client.erase({ discardPending: true })");
  await becomes(second, "outbox.error?.code", "DISCONNECTED");
  expect(await failureOf(second, "add(3, 'c')")).toBe("DISCONNECTED");
  expect(await second.evaluate("dump()")).toEqual({});
});

test("revoked rows and expired results leave the device", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  server.shell(
    "-c",
    "CREATE SHARED TABLE app.secrets (id TEXT PRIMARY KEY) WITH (ACCESS_LEVEL='PUBLIC'); INSERT INTO app.secrets VALUES ('plans')",
  );
  await page.evaluate(
    "add(1, 'diary').then(() => void client.live('SELECT * FROM secrets').onRows(() => {}))",
  );
  for (const text of ["plans", "diary"]) await isStored(page, text);
  server.shell(
    "-c",
    "ALTER TABLE app.secrets SET TBLPROPERTIES (ACCESS_LEVEL='PRIVATE')",
  );
  await isStored(page, "plans", false);
  device.proxy.setOffline(true);
  await page.evaluate("client.close()");
  await page.clock.setFixedTime(Date.now() + 31 * 86_400_000);
  await reload(page);
  await isStored(page, "diary", false);
  await shows(page, "");
});

test("a copy of the storage reports its writes as unknown, and continues as a new writer", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  const copy = JSON.stringify(await page.evaluate("dump()"));
  await page.evaluate(
    "add(1, 'a').then(() => outbox.flush()).then(() => client.close())",
  );
  await page.evaluate(
    `stored("readwrite", (store) => { store.clear(); for (const [key, value] of Object.entries(${copy})) store.put(value, key); })`,
  );
  await reload(page);
  await page.evaluate(
    "add(2, 'b').then(() => outbox.flush()).then(() => add(3, 'c'))",
  );
  await shows(page, "a,c");
  expect(
    await page.evaluate("outbox.rejected.map(({ error }) => error.code)"),
  ).toEqual(["COMMIT_UNKNOWN"]);
});

test("a full storage evicts the results, and then fails the call without sending it", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  await page.evaluate("add(1, 'first')");
  await shows(page, "first");
  await isStored(page, "first");
  await page.evaluate(`globalThis.put = IDBObjectStore.prototype.put;
    IDBObjectStore.prototype.put = () => { throw new DOMException("full", "QuotaExceededError"); }; 0`);
  expect(await failureOf(page, "add(2, 'lost')")).toBe("LOCAL_STORAGE");
  await isStored(page, "first", false);
  await page.evaluate("IDBObjectStore.prototype.put = put, add(3, 'last')");
  await shows(page, "first,last");
  expect(device.titles()).toBe("first,last");
});

test("a storage of a newer format is not modified", async () => {
  const page = await (await Device.start()).openTab();
  await page.evaluate(
    `client.close().then(() => stored("readwrite", (store) => void store.put('{"format":2}', "outbox/identity")))`,
  );
  const before = await page.evaluate("dump()");
  await page.addInitScript(
    "addEventListener('unhandledrejection', (event) => event.preventDefault())",
  );
  await page.reload();
  expect(await failureOf(page, "opening")).toBe("LOCAL_STORAGE");
  expect(await page.evaluate("dump()")).toEqual(before);
});

test("reopening a stored query of 10,000 rows transfers under 2% of its first load", async () => {
  server.shell(
    "-c",
    "INSERT INTO app.big SELECT value, 'row ' || value FROM generate_series(1, 10000)",
  );
  const page = await (await Device.start()).openTab();
  const bytes: number[] = [];
  page.on("websocket", (socket) => {
    const index = bytes.push(0) - 1;
    socket.on("framereceived", ({ payload }) => {
      bytes[index] = (bytes[index] as number) + payload.length;
    });
  });
  for (const count of [10_000, 9_999]) {
    await reload(page);
    expect(
      await page.evaluate(
        "client.live('SELECT * FROM big').ready().then(({ length }) => client.close().then(() => length))",
      ),
    ).toBe(count);
    server.shell("-c", "DELETE FROM app.big WHERE id = 1");
  }
  const [first = 0, second] = bytes.slice(-2);
  expect(second).toBeLessThan(0.02 * first);
});

test("after a restore, results reload, lost writes are reported, and pending writes continue", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  const backups = join(server.folder, "backups");
  await page.evaluate("add(1, 'a').then(() => outbox.flush())");
  server.shell("-c", `BACKUP DATABASE TO '${backups}'`);
  await page.evaluate("add(2, 'b')");
  await shows(page, "a,b");
  server.shell("-c", `RESTORE DATABASE FROM '${backups}'`);
  await server.stop();
  await page.evaluate("add(3, 'c')");
  await server.start();
  await shows(page, "a,c");
  expect(await page.evaluate("errors")).toContain("WRITES_LOST");
});

test("a stored call shows its patches, survives a reload and commits once", async () => {
  server.shell(
    "-c",
    `CREATE PROCEDURE app.shout(words TEXT) LANGUAGE sql SECURITY DEFINER
    AS $$ INSERT INTO tasks (id, title) SELECT count(*), upper(words) FROM tasks $$;
    GRANT EXECUTE ON PROCEDURE app.shout TO user`,
  );
  const device = await Device.start();
  const page = await device.openTab();
  await page.evaluate("tasks.ready()");
  device.proxy.setOffline(true);
  await page.evaluate(
    `outbox.call("shout", { words: "a" }, { patches: [{ table: "tasks", op: "insert", key: { id: 0 }, values: { title: "a" } }] }).then(() => {})`,
  );
  await shows(page, "a*");
  await reload(page);
  device.proxy.dropResponseWith = "committed";
  device.proxy.setOffline(false);
  await page.evaluate("outbox.flush()");
  await shows(page, "A");
  expect(device.titles()).toBe("A");
});

test("new rows that tie in ORDER BY are shown in the order of their writes", async () => {
  const device = await Device.start();
  const page = await device.openTab();
  await page.evaluate(`globalThis.lists = ["at", "at DESC", "at, id"].map((order) =>
    client.live("SELECT * FROM tasks ORDER BY " + order, [], { optimistic: { table: "tasks", map: (row) => row } }));
    Promise.all(lists.map((list) => list.ready()))`);
  device.proxy.setOffline(true);
  await page.evaluate(
    "[30, 10, 60, 50, 20, 40].forEach((id, index) => add(id, String(index + 1)))",
  );
  await becomes(
    page,
    "lists.map(({ rows }) => rows.map(({ title }) => title).join(''))",
    ["123456", "654321", "123456"],
  );
});

test("a write that a proxy blocks can be cancelled in any tab, and retried once", async () => {
  const device = await Device.start();
  await device.context.route("**/writes", (route) =>
    route.request().postData()?.includes("blocked")
      ? route.fulfill({
          status: 403,
          headers: { "access-control-allow-origin": "*" },
        })
      : route.continue(),
  );
  const [first, second] = [await device.openTab(), await device.openTab()];
  await first.evaluate(
    "Promise.all([add(1, 'a'), add(2, 'blocked'), add(3, 'c')]).then(() => {})",
  );
  await shows(second, "a,blocked*,c*");
  await becomes(first, "globalThis.isPersistent", true);
  await second.evaluate("outbox.cancel(outbox.pending[0].id)");
  for (const page of [first, second]) {
    await shows(page, "a,c");
    await becomes(page, "outbox.rejected.map(({ error }) => error.code)", [
      "CANCELLED",
    ]);
  }
  await device.context.unrouteAll();
  const id = await first.evaluate("outbox.rejected[0].id");
  const retries = [first, second].map((page) =>
    failureOf(page, `outbox.retry("${id}").then((write) => write.committed())`),
  );
  expect((await Promise.all(retries)).sort()).toEqual(["NOT_FOUND", "none"]);
  expect(device.titles()).toBe("a,c,blocked");
  await becomes(second, "outbox.rejected.length + outbox.pending.length", 0);
  expect(
    await first.evaluate("dump().then((all) => Object.keys(all).join())"),
  ).not.toContain("cancelled");
});

test("a client expires the results of other users, but not their pending writes", async () => {
  const [device, other] = [await Device.start(), await Device.start()];
  const page = await device.openTab();
  await page.evaluate("add(1, 'diary')");
  await isStored(page, "diary");
  device.proxy.setOffline(true);
  await page.evaluate("add(2, 'unsent').then(() => client.close())");
  await page.clock.setFixedTime(Date.now() + 31 * 86_400_000);
  await device.openTab({ user: other.user });
  await isStored(page, "diary", false);
  const left = JSON.stringify(await page.evaluate("dump()"));
  expect([left.includes("diary"), left.includes("unsent")]).toEqual([
    false,
    true,
  ]);
});
