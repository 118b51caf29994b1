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

test("a note reaches its author's live query, and no other user", async () => {
  const ada = await server.clientFor("ada");
  const bob = await server.clientFor("bob");
  const notes = ada.live("SELECT body FROM app.notes");
  await notes.ready();

  await ada.insert("app.notes", { body: "Buy milk" }, { sync: true });

  expect(notes.rows).toMatchObject([{ body: "Buy milk" }]);
  expect(await bob.queryOne("SELECT body FROM app.notes")).toBeUndefined();
});
