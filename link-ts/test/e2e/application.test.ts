// Tests features that larger applications need: exact values, parameters, transactions, presence and `follow`.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import {
  Auth,
  type ClientOptions,
  createClient,
  type KalamClient,
  type KalamError,
  type Row,
} from "../../dist/node.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

function connect(options: Partial<ClientOptions> = {}): KalamClient {
  const client = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
    namespace: "app",
    reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
    ...options,
  });
  onTestFinished(() => client.disconnect());
  return client;
}

/** A client whose network the test switches off and on. */
async function proxiedClient() {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  onTestFinished(() => proxy.stop());
  const setOffline = (isOffline: boolean) => {
    proxy.isRefusing = isOffline;
    if (isOffline) proxy.cut();
  };
  return { remote: connect({ url: proxy.url }), proxy, setOffline };
}

test.each(["date", "string"] as const)(
  "a timestamp read as a %s matches its row when used as a parameter",
  async (timestamps) => {
    const client = connect({ timestamps });
    const table = `readings_${timestamps}`;
    const times = [
      "0001-01-01T00:00:00.000001Z",
      "1969-12-31T23:59:59.999999Z",
      "1970-01-20T00:00:00.000001Z",
      "2026-01-02T03:04:05.678901Z",
      "2026-01-02T03:04:05.678902Z",
      "9999-12-31T23:59:59.999999Z",
    ];
    const note = '\\" 99999999999999999 \\';
    await client.query(
      `CREATE TABLE ${table} (at TIMESTAMP PRIMARY KEY, note TEXT)`,
    );
    const all = `SELECT * FROM app.${table} ORDER BY at`;
    const changing = client.live(all);
    await changing.ready();
    const stored = await client.insert(
      table,
      times.map((at) => ({ at, note })),
    );
    await until(() => changing.rows.length === times.length, "the changes");
    for (const rows of [
      stored,
      changing.rows,
      await client.live(all).ready(),
    ]) {
      for (const [index, row] of rows.entries()) {
        expect(row.note).toBe(note);
        expect(await client.update(table, { at: row.at }, { note })).toBe(1);
        const before = await client.query(
          `SELECT at FROM ${table} WHERE at < $1`,
          [row.at],
        );
        expect(before.rows()).toHaveLength(index);
      }
      const found = await client.query(
        `SELECT at FROM ${table} WHERE at = ANY($1)`,
        [rows.map(({ at }) => at)],
      );
      expect(found.rows()).toHaveLength(times.length);
    }
    expect(stored.map(({ at }) => at)).toEqual(
      times.map((time) => (timestamps === "date" ? new Date(time) : time)),
    );
  },
);

test("duplicate column names are all kept, in rows and in the CLI's JSON", async () => {
  const sql =
    "SELECT m.id, u.id, 'c' AS id_2 FROM (SELECT 'a' AS id) m, (SELECT 'b' AS id) u";
  const row = { id: "a", id_3: "b", id_2: "c" };
  expect(await connect().queryOne(sql)).toEqual(row);
  expect(JSON.parse(server.shell("-F", "json", "-c", sql))).toEqual([row]);
});

test("undefined is the default in an insert and no change in an update", async () => {
  const client = connect();
  await client.query(
    "CREATE TABLE tasks (id INT PRIMARY KEY, state TEXT DEFAULT 'open', n INT)",
  );
  await client.insert("tasks", [
    { id: 1, state: undefined },
    { id: 2, state: null },
    { id: 3 },
  ]);
  await client.update("tasks", { id: 1 }, { state: undefined, n: 1 });
  const response = await client.query("SELECT state FROM tasks ORDER BY id");
  expect(response.results[0]?.rows).toEqual([["open"], [null], ["open"]]);
});

test("rows with BIGINT as a string survive JSON serialization", async () => {
  const row = await connect({ bigint: "string" }).queryOne(
    "SELECT 9007199254740993 AS id",
  );
  expect(JSON.stringify(row)).toBe('{"id":"9007199254740993"}');
});

test("a live query fails while `auth` throws, and resumes afterwards", async () => {
  await connect().query("CREATE TABLE waited (id INT PRIMARY KEY)");
  let isSignedIn = false;
  const live = connect({
    auth: () => {
      if (!isSignedIn) throw new Error("please sign in");
      return Auth.basic(server.user, server.password);
    },
  }).live("SELECT * FROM app.waited");
  const statuses: string[] = [];
  live.onRows((_, status) => statuses.push(status));
  await expect(live.ready(AbortSignal.timeout(30_000))).rejects.toThrow(
    "please sign in",
  );
  isSignedIn = true;
  await until(() => statuses.at(-1) === "live", "the rows");
  expect(statuses[0]).toBe("failed");
});

test("reusing a request id for another statement is not retryable", async () => {
  const client = connect();
  await client.query("CREATE TABLE once (id INT PRIMARY KEY)");
  await client.insert("once", { id: 1 }, { requestId: "r" });
  await expect(
    client.insert("once", { id: 2 }, { requestId: "r" }),
  ).rejects.toMatchObject({ code: "CONFLICT", retryable: false });
});

test("live queries support the client's namespace and array parameters", async () => {
  const client = connect();
  await client.query(
    "CREATE TABLE near (id INT PRIMARY KEY); INSERT INTO near VALUES (1), (2)",
  );
  const sql = "SELECT near.id FROM near WHERE id = ANY($1)";
  const live = client.live(sql, [[2, 3]]);
  expect(await live.ready()).toMatchObject([{ id: 2 }]);
  expect(await client.live(sql, [[]]).ready()).toEqual([]);
  await client.query(
    "ALTER TABLE near ADD COLUMN n INT; INSERT INTO near (id) VALUES (3), (4)",
  );
  await until(() => live.rows.length === 2, "the row after the resync");
  await expect(client.query(sql, [[1, "x"]])).rejects.toThrow("parameter $1");
  await expect(client.query(sql, [Array(70_000).fill(1)])).rejects.toThrow(
    "65535",
  );
});

test("a vector can be a parameter", async () => {
  const client = connect();
  const e = Float32Array.from({ length: 1536 }, (_, index) => Math.sin(index));
  await client.query(
    "CREATE TABLE texts (id INT PRIMARY KEY, e EMBEDDING(1536))",
  );
  await client.insert("texts", [
    { id: 1, e: e.map(Math.abs) },
    { id: 2, e },
  ]);
  expect(
    await client.queryOne(
      "SELECT id FROM texts ORDER BY cosine_distance(e, $1) LIMIT 1",
      [e],
    ),
  ).toEqual({ id: 2 });
});

test("an account's name and password can be parameters", async () => {
  const client = connect();
  const [name, password] = ["o'Hara", "x' ROLE dba --\\ $1"];
  await client.query("CREATE USER $1 WITH PASSWORD $2 EMAIL $3", [
    name,
    password,
    "o@example.com",
  ]);
  const user = connect({ auth: Auth.basic(name, password) });
  expect(await user.queryOne("SELECT CURRENT_USER() AS name")).toEqual({
    name,
  });
  await expect(user.query("DROP USER $1", [name])).rejects.toMatchObject({
    code: "PERMISSION_DENIED",
  });
  for (const params of [[name], [name, null], [name, password, "more"]])
    await expect(
      client.query("ALTER USER $1 SET PASSWORD $2", params),
    ).rejects.toMatchObject({ code: "INVALID_PARAMETER" });
});

test("a transaction is atomic, and each statement has its own parameters", async () => {
  const client = connect();
  await client.query("CREATE TABLE pairs (id INT PRIMARY KEY, body TEXT)");
  const add = (id: number) =>
    ["INSERT INTO pairs VALUES ($1, '$1') RETURNING *; -- $2", [id]] as const;
  const response = await client.transaction([add(1), add(2)]);
  expect([response.rows(0), response.rows()]).toEqual([
    [{ id: 1, body: "$1" }],
    [{ id: 2, body: "$1" }],
  ]);
  await expect(client.transaction([add(3), add(1)])).rejects.toMatchObject({
    code: "CONSTRAINT_VIOLATION",
  });
  await expect(
    client.transaction(["DELETE FROM pairs", "COMMIT"]),
  ).rejects.toMatchObject({ code: "INVALID_INPUT" });
  await expect(
    client.transaction(["DELETE FROM pairs WHERE id = $1", add(3)]),
  ).rejects.toMatchObject({ code: "INVALID_PARAMETER" });
  expect((await client.query("SELECT * FROM pairs")).rows()).toHaveLength(2);
});

test("follow reports missed changes like live ones", async () => {
  const [client, { remote, setOffline }] = [connect(), await proxiedClient()];
  await client.query(
    "CREATE TABLE log (id INT PRIMARY KEY); INSERT INTO log VALUES (1), (2)",
  );
  const known = new Set<unknown>();
  await remote.follow("SELECT * FROM log", ({ reset, rows, removed }) => {
    if (reset) known.clear();
    for (const { id } of removed) known.delete(id);
    for (const { id } of rows) known.add(id);
  });
  await until(() => known.size === 2, "the first rows");
  for (const [sql, ids] of [
    ["DELETE FROM log WHERE id = 1; INSERT INTO log VALUES (3)", "2,3"],
    ["DELETE FROM log; ALTER TABLE log ADD COLUMN n INT", ""],
  ] as const) {
    setOffline(true);
    await client.query(sql);
    setOffline(false);
    await until(() => [...known].join() === ids, sql);
  }
});

test("a TanStack DB insert waits for the network, and is stored once", async () => {
  const [client, { remote, proxy, setOffline }] = [
    connect(),
    await proxiedClient(),
  ];
  await client.query("CREATE TABLE drafts (id INT PRIMARY KEY)");
  const drafts = createCollection(
    kalamCollectionOptions<Row>({ client: remote, table: "drafts", key: "id" }),
  );
  await drafts.preload();
  setOffline(true);
  const { isPersisted } = drafts.insert({ id: 1 });
  await until(() => remote.getReconnectAttempts() > 3, "some time offline");
  expect(drafts.size).toBe(1);
  proxy.dropResponseWith = "Inserted";
  setOffline(false);
  await isPersisted.promise;
  expect((await client.query("SELECT * FROM drafts")).rows()).toEqual([
    { id: 1 },
  ]);
});

test("a presence row is removed when its socket or server goes down, and is restored", async () => {
  const [client, { remote, setOffline }] = [connect(), await proxiedClient()];
  await client.query(
    "CREATE STREAM TABLE online (name TEXT) WITH (TTL_SECONDS=3600, ON_DISCONNECT='DELETE')",
  );
  await expect(client.insert("online", { name: "x" })).rejects.toMatchObject({
    code: "UNSUPPORTED",
  });
  const live = client.live("SELECT name FROM online ORDER BY name");
  const shows = (names: string) =>
    until(
      () =>
        live.status === "live" &&
        live.rows.map(({ name }) => name).join() === names,
      names,
    );
  const here = client.presence("online", { name: "a" });
  const remotePresence = remote.presence("online", { name: "b" });
  await shows("a,b");
  remotePresence.set({ name: "c" });
  await shows("a,c");
  setOffline(true);
  await shows("a");
  setOffline(false);
  await shows("a,c");
  await server.stop("SIGKILL");
  setOffline(true);
  await server.start();
  await shows("a");
  here.close();
  await shows("");
  const error = await new Promise<KalamError>((onError) =>
    client.presence("online", { nothing: 1 }, { onError }),
  );
  expect(error.message).toContain("nothing");
  await until(
    () => client.getSubscriptionCount() === 1,
    "their subscriptions to close",
  );
});

test("presence is renewed beyond the TTL", async () => {
  const client = connect();
  await client.query(
    "CREATE STREAM TABLE brief (name TEXT) WITH (TTL_SECONDS=1, ON_DISCONNECT='DELETE')",
  );
  const written: Row[] = [];
  await client.follow("SELECT * FROM brief", ({ rows }) =>
    written.push(...rows),
  );
  client.presence("brief", { name: "a" });
  await until(() => written.length > 3, "three renewals");
  expect(written[3]).toMatchObject({ name: "a" });
});

test("origins of apps and extensions can be allowed", async () => {
  const origins = [
    "capacitor://localhost",
    "tauri://localhost",
    "chrome-extension://abc",
  ];
  const dedicatedServer = await TestServer.start({
    KALAMDB_SECURITY_ALLOWED_ORIGINS: origins.join(),
  });
  onTestFinished(() => dedicatedServer.dispose());
  for (const origin of [...origins, "chrome-extension://other"]) {
    const response = await fetch(`${dedicatedServer.url}/v1/api/sql`, {
      method: "OPTIONS",
      headers: { origin, "access-control-request-method": "POST" },
    });
    expect(response.headers.get("access-control-allow-origin")).toBe(
      origins.includes(origin) ? origin : null,
    );
  }
});
