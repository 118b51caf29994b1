// Tests `transaction` with a function: commits, retries, savepoints and lost connections.
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import type { Queries } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE TABLE app.t (id INT PRIMARY KEY, n INT, at TIMESTAMP, data BYTES);
     CREATE USER 'ada' WITH PASSWORD 'Secret-of-ada-123' ROLE user; ALTER USER root SET kalam.user_rows = 'own'`,
  );
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);

beforeEach(async () => {
  await connect().query("DELETE FROM t");
});

async function ids(queries: Queries = connect()): Promise<number[]> {
  const response = await queries.query("SELECT id FROM t ORDER BY id");
  return response.rows<{ id: number }>().map(({ id }) => id);
}

test("a transaction sees its own writes, and commits or rolls back with its function", async () => {
  const client = connect();
  const seen = await client.transaction(async (tx) => {
    await tx.insert("t", { id: 1 });
    return [await ids(tx), await ids(client)];
  });
  expect(seen).toEqual([[1], []]);
  const mistake = new Error("mine");
  const failing = client.transaction(async (tx) => {
    await tx.insert("t", { id: 2 });
    throw mistake;
  });
  await expect(failing).rejects.toBe(mistake);
  const ignoring = client.transaction(async (tx) => {
    await tx.insert("t", { id: 3 });
    await tx.query("SELECT * FROM absent").catch(() => {});
  });
  await expect(ignoring).rejects.toMatchObject({ retryable: false });
  expect(await ids()).toEqual([1]);
});

test("values are read as they are outside a transaction", async () => {
  const client = connect({ timestamps: "string" });
  const at = "9000-01-01T00:00:00.000001Z";
  await client.insert("t", { id: 1, at, data: new Uint8Array([1, 2]) });
  const read = async (queries: Queries) => {
    const response = await queries.query("SELECT at, data FROM t");
    return [response.results, response.rows()];
  };
  expect(await client.transaction(read)).toEqual(await read(client));
});

test("a conflict runs the function again, up to the limit", async () => {
  const client = connect();
  await client.insert("t", { id: 1, n: 0 });
  let attempts = 0;
  const double = async (tx: Queries) => {
    const row = await tx.queryOne<{ n: number }>("SELECT n FROM t");
    attempts += 1;
    if (attempts <= 2) await client.query("UPDATE t SET n = n + 1");
    await tx.update("t", { id: 1 }, { n: 2 * (row?.n ?? 0) });
  };
  await expect(
    client.transaction(double, { retries: 0 }),
  ).rejects.toMatchObject({ code: "CONFLICT" });
  await client.transaction(double);
  expect(attempts).toBe(3);
  expect(await client.queryOne("SELECT n FROM t")).toEqual({ n: 4 });
});

test("transactions beyond the socket's limit wait for their turn", async () => {
  const client = connect();
  const all = Array.from({ length: 40 }, (_, id) => id);
  await Promise.all(
    all.map((id) =>
      client.transaction((tx) => tx.insert("t", { id }), { retries: 0 }),
    ),
  );
  expect(await ids()).toEqual(all);
});

test("a nested transaction is a savepoint", async () => {
  await connect().transaction(async (tx) => {
    await tx.insert("t", { id: 1 });
    const failing = tx.transaction(async (inner) => {
      await inner.transaction((third) => third.insert("t", { id: 2 }));
      await inner.transaction([["INSERT INTO t (id) VALUES ($1)", [1]]]);
    });
    await expect(tx.transaction(() => {})).rejects.toThrow("overlap");
    await expect(failing).rejects.toMatchObject({
      code: "CONSTRAINT_VIOLATION",
    });
    await tx.transaction([["INSERT INTO t (id) VALUES ($1)", [3]]]);
  });
  expect(await ids()).toEqual([1, 3]);
});

test("options and impersonation apply to every statement", async () => {
  const client = connect({ namespace: "default" });
  const options = { namespace: "app", isolation: "repeatable read" } as const;
  const insert = (tx: Queries) => tx.insert("t", { id: 7 });
  await expect(
    client.transaction(insert, { ...options, readOnly: true }),
  ).rejects.toThrow(/read.only/i);
  await client.as("ada").transaction(insert, options);
  expect([await ids(), await ids(connect().as("ada"))]).toEqual([[], [7]]);
});

test("a statement after the end of its transaction does not run", async () => {
  const controller = new AbortController();
  let leaked: Queries | undefined;
  const aborted = connect().transaction(
    async (tx) => {
      await tx.insert("t", { id: 1 });
      controller.abort();
    },
    { signal: controller.signal },
  );
  await expect(aborted).rejects.toMatchObject({ name: "AbortError" });
  await connect().transaction((tx) => {
    leaked = tx;
  });
  await expect(leaked?.insert("t", { id: 2 })).rejects.toThrow();
  expect(await ids()).toEqual([]);
});

test("a transaction starts again on the next server after a lost connection", async () => {
  const first = new FaultyProxy(server.url);
  await first.start();
  const client = connect({ url: [first.url, server.url] });
  let attempts = 0;
  await client.transaction(async (tx) => {
    attempts += 1;
    await tx.insert("t", { id: attempts });
    if (attempts === 1) {
      const reconnected = new Promise<void>((done) => client.onConnect(done));
      await first.stop();
      await reconnected;
    }
    await tx.insert("t", { id: 10 + attempts });
  });
  expect(await ids()).toEqual([2, 12]);
});

test("a transaction that cannot reach the server is not applied", async () => {
  const { remote, setOffline } = await proxiedClient();
  await remote.connect();
  setOffline(true);
  await until(() => !remote.isConnected(), "the lost connection");
  await expect(remote.transaction(ids)).rejects.toMatchObject({
    code: "UNREACHABLE",
    outcome: "not_applied",
  });
});

test("a transaction runs again after an outage", async () => {
  const { remote, setOffline } = await proxiedClient();
  // Only the transaction reconnects.
  remote.setReconnectDelay(3_600_000, 3_600_000);
  let attempts = 0;
  const running = remote.transaction(async (tx) => {
    if (++attempts === 1) setOffline(true);
    await tx.insert("t", { id: attempts });
  });
  await until(() => remote.getReconnectAttempts() > 1, "a failed reconnect");
  setOffline(false);
  await running;
  expect(await ids()).toEqual([2]);
});

test("a commit without a response is not repeated", async () => {
  const { remote, proxy } = await proxiedClient();
  proxy.dropResponseWith = "Transaction committed";
  await expect(
    remote.transaction((tx) => tx.insert("t", { id: 1 })),
  ).rejects.toMatchObject({ code: "COMMIT_UNKNOWN", retryable: false });
  expect(await ids()).toEqual([1]);
});
