// Tests `transaction`: atomicity, parameters and errors.
import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { TestServer } from "../support/server.js";

let server: TestServer;
let client: KalamClient;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
  const auth = Auth.basic(server.user, server.password);
  client = createClient({ url: server.url, auth });
  await client.query("CREATE TABLE t (id INT PRIMARY KEY)");
});

afterAll(() => server.dispose());

const { connect } = clientFactories(() => server);

const insert = "INSERT INTO t VALUES (1)";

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

test.each([
  [[insert, insert], 2, "CONSTRAINT_VIOLATION"],
  [["INSERT INTO missing VALUES (1)", insert], 1, "TABLE_NOT_FOUND"],
  [[insert, "INSER INTO t"], 2, "BATCH_PARSE_ERROR"],
])("%j fails at statement %i", async (statements, number, code) => {
  await expect(client.transaction(statements)).rejects.toMatchObject({
    name: "KalamError",
    code,
    status: expect.any(Number),
    statement: number,
    message: expect.stringMatching(`^Statement ${number} failed: `),
  });
});

test("an error in the transaction as a whole has no statement number", async () => {
  const options = { requestId: "once" };
  await client.transaction(["INSERT INTO t VALUES (7)"], options);
  await expect(client.transaction([insert], options)).rejects.toMatchObject({
    message: expect.stringMatching(/^Transaction failed: /),
    retryable: false,
  });
});
