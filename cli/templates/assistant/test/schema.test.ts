// `npm test` runs this file against a temporary server, which has the migrations and the settings of this app.
import { startServer, type TestServer } from "kalam-link/testing";
import { afterAll, beforeAll, expect, test } from "vitest";

let server: TestServer;

beforeAll(async () => {
  server = await startServer({
    migrations: "migrations",
    config: "server.toml",
  });
});

afterAll(() => server?.stop());

test("only a service can add credits, and only their owner sees them", async () => {
  const ada = await server.clientFor("ada");
  const bob = await server.clientFor("bob");
  const shop = await server.clientFor("shop", { role: "service" });
  const balance = ada.live("SELECT credits FROM ai.balance");
  await balance.ready();

  await expect(
    ada.insert("ai.credit_entries", { amount: 50 }),
  ).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  await shop.as("ada").insert("ai.credit_entries", { amount: 50 });
  await ada.sync();

  expect(balance.rows).toMatchObject([{ credits: 150n }]);
  expect(await bob.queryOne("SELECT credits FROM ai.balance")).toEqual({
    credits: 100n,
  });
});
