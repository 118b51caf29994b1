// Bulk inserts of streams that the Apache Arrow library has written.
import { tableFromArrays, tableFromJSON, tableToIPC } from "apache-arrow";
import { afterAll, beforeAll, expect, test } from "vitest";
import { clientFactories } from "../support/clients.js";
import { TestServer } from "../support/server.js";

let server: TestServer;
const { connect } = clientFactories(() => server);

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE USER 'ada' WITH PASSWORD 'Secret-123456';
    CREATE STREAM TABLE app.readings (sensor TEXT, value DOUBLE, n INT, at TIMESTAMP) WITH (TTL_SECONDS = 3600)`,
  );
});

afterAll(() => server.dispose());

test("objects and typed arrays are inserted, once per request id", async () => {
  const client = connect();
  const rows = [
    { sensor: "é", value: 0.5, n: 1, at: new Date("2026-01-31T10:00:00.123Z") },
    { sensor: "b", value: null, n: 2, at: new Date(0) },
  ];
  const stream = tableToIPC(tableFromJSON(rows));
  for (const _ of [1, 2])
    expect(
      await client.insertArrow("app.readings", stream, { requestId: "once" }),
    ).toBe(2);
  const stored = await client.query("SELECT * FROM app.readings ORDER BY n");
  expect(stored.rows()).toEqual(rows);

  const arrays = tableFromArrays({ value: new Float64Array(1_000).fill(2) });
  const ada = client.as("ada");
  await ada.insertArrow("readings", tableToIPC(arrays), { namespace: "app" });
  expect(
    await ada.queryOne("SELECT sum(value) AS total FROM app.readings"),
  ).toEqual({
    total: 2_000,
  });
});

test("bad input and a call in a transaction are rejected", async () => {
  const client = connect();
  const table = tableFromJSON([{ n: 1 }]);
  for (const call of [
    () => client.insertArrow("app.readings", tableToIPC(table, "file")),
    () => client.insertArrow("app.readings", table as never),
    () =>
      client.transaction((tx) =>
        tx.insertArrow("app.readings", tableToIPC(table)),
      ),
  ])
    await expect(call()).rejects.toMatchObject({ code: "INVALID_INPUT" });
});
