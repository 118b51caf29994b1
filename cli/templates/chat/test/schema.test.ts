// `npm test` runs this file against a temporary server, which has the migrations and the settings of this app.
import { startServer, type TestServer } from "kalam-link/testing";
import { afterAll, beforeAll, expect, test } from "vitest";
import { accept, createRoom, invite } from "../src/membership";

let server: TestServer;

beforeAll(async () => {
  server = await startServer({
    migrations: "migrations",
    config: "server.toml",
  });
});

afterAll(() => server?.stop());

test("a user reads a room's messages only after accepting an invitation", async () => {
  const ada = await server.clientFor("ada");
  const bob = await server.clientFor("bob");
  const room = await createRoom(ada, "Lobby");
  await ada.insert("chat_app.messages", { room, body: "Hello" });
  const messages = bob.live("SELECT body FROM chat_app.messages");

  expect(await messages.ready()).toEqual([]);
  await expect(accept(bob, room)).rejects.toThrow("no invitation");

  await invite(ada, { id: room, name: "Lobby", owner: "ada" }, "bob");
  await accept(bob, room);
  await bob.sync();

  expect(messages.rows).toMatchObject([{ body: "Hello" }]);
});
