import { afterAll, beforeAll, test } from "vitest";
import { clientFactories } from "../support/clients.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);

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

test("follow reports that STREAM rows have expired", async () => {
  const client = connect();
  await client.query(
    "CREATE STREAM TABLE typing (name TEXT PRIMARY KEY) WITH (TTL_SECONDS=1)",
  );
  const events: string[] = [];
  await client.follow("SELECT * FROM typing", ({ rows, removed }) => {
    events.push(
      ...rows.map(({ name }) => `+${name}`),
      ...removed.map(({ name }) => `-${name}`),
    );
  });
  await client.insert("typing", { name: "ann" });
  await until(() => events.join() === "+ann,-ann", "the expiry");
});
