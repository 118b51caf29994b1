import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import { TestServer } from "../support/server.js";

let server: TestServer;
let client: KalamClient;

beforeAll(async () => {
  server = await TestServer.start();
  const auth = Auth.basic(server.user, server.password);
  client = createClient({ url: server.url, auth });
  await client.query("CREATE TABLE t (id INT PRIMARY KEY)");
});

afterAll(() => server.dispose());

const insert = "INSERT INTO t VALUES (1)";

test.each([
  [[insert, insert], 2, "CONSTRAINT_VIOLATION"],
  [["INSERT INTO missing VALUES (1)", insert], 1, "TABLE_NOT_FOUND"],
  [[insert, "INSER INTO t"], 2, "BATCH_PARSE_ERROR"],
])("%j fails at statement %i", async (statements, number, code) => {
  await expect(client.transaction(statements)).rejects.toMatchObject({
    name: "KalamError",
    code,
    status: expect.any(Number),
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
