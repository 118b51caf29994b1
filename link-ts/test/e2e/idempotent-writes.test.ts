// Tests that a request id belongs to one statement, and that a retried write is stored once.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Row } from "../../dist/node.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { clientFactories } from "../support/clients.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);

test("reusing a request id for another statement is not retryable", async () => {
  const client = connect();
  await client.query("CREATE TABLE once (id INT PRIMARY KEY)");
  await client.insert("once", { id: 1 }, { requestId: "r" });
  await expect(
    client.insert("once", { id: 2 }, { requestId: "r" }),
  ).rejects.toMatchObject({ code: "CONFLICT", retryable: false });
});

test("an error has the id that finds it in the server's log", async () => {
  const client = connect();
  await using live = client.live("SELECT * FROM nowhere");
  for (const call of [
    () => live.ready(),
    () => client.query("SELECT * FROM nowhere"),
    () => client.insert("nowhere", { id: 1 }),
    () => client.transaction((tx) => tx.query("SELECT * FROM nowhere")),
  ]) {
    const id = await call().catch((error) => error.requestId);
    const sql = `SELECT query FROM system.failed_statements WHERE request_id = '${id}'`;
    expect(server.shell("-c", sql)).toContain("nowhere");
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
