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

test("an invitation shares a document with one user", async () => {
  const ada = await server.clientFor("ada");
  const bob = await server.clientFor("bob");
  const eve = await server.clientFor("eve");
  const [created] = await ada.call("editor.create_document", { name: "Plan" });
  const documents = bob.live("SELECT title FROM editor.documents");
  expect(await documents.ready()).toEqual([]);

  const secret = crypto.randomUUID();
  await ada.insert("editor.invitations", {
    code: secret,
    doc: String(created?.create_document),
  });
  await bob.call("editor.accept_invitation", { secret }, { sync: true });

  expect(documents.rows).toMatchObject([{ title: "Plan" }]);
  await expect(
    eve.call("editor.accept_invitation", { secret }),
  ).rejects.toThrow("already used");
});
