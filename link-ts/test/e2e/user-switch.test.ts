// Tests that an operation which one user has started never continues as the next user.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import * as Y from "yjs";
import { Auth, createClient } from "../../dist/node.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { YjsProvider } from "../../dist/yjs.js";
import { TestServer, until } from "../support/server.js";

const REJECTED = { code: "INVALID_CREDENTIALS" };
const EVES_NOTES = [
  { id: 1, body: "eve" },
  { id: 2, body: "eve" },
];

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  const users = ["ada", "eve"].map(
    (name) => `CREATE USER ${name} WITH PASSWORD '${server.password}';
    EXECUTE AS USER '${name}' (INSERT INTO notes VALUES (1, '${name}'), (2, '${name}'))`,
  );
  server.shell(
    "-c",
    `CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT);
    CREATE USER TABLE updates (doc TEXT, id UUID, data BYTES, PRIMARY KEY (doc, id));
    ${users.join("; ")}`,
  );
});

afterAll(() => server?.dispose());

/** Connects as ada. `switchTo` also ends an outage, during which SQL requests fail. */
async function connect() {
  let user = "ada";
  const network = { isDown: false, failures: 0 };
  const client = createClient({
    url: server.url,
    auth: () => Auth.basic(user, server.password),
    fetch: async (url, init) => {
      if (!network.isDown) return fetch(url, init);
      network.failures += 1;
      throw new TypeError("fetch failed");
    },
  });
  onTestFinished(() => client.disconnect());
  await client.connect();
  const switchTo = async (next: string) => {
    await client.disconnect();
    user = next;
    const connected = client.connect();
    network.isDown = false;
    await connected;
  };
  const notes = async () =>
    (await client.query("SELECT id, body FROM notes ORDER BY id")).rows();
  return { client, network, switchTo, notes };
}

test.each([
  ["eve", "rejected"],
  ["ada", "fulfilled"],
])(
  "after a reconnect as %s, the queued writes of ada's collection are %s",
  async (user, status) => {
    const { client, network, switchTo, notes } = await connect();
    const collection = createCollection(
      kalamCollectionOptions<{ id: number; body: string }>({
        client,
        table: "notes",
        key: "id",
        startSync: true,
      }),
    );
    onTestFinished(() => collection.cleanup());
    await collection.preload();
    network.isDown = true;
    const writes = [
      collection.insert({ id: 3, body: "secret" }),
      collection.update(1, (note) => {
        note.body = "secret";
      }),
      collection.delete(1),
    ];
    const outcomes = Promise.allSettled(
      writes.map(({ isPersisted }) => isPersisted.promise),
    );
    await until(() => network.failures >= 2, "the first attempts");
    await switchTo(user);
    expect(await outcomes).toMatchObject(writes.map(() => ({ status })));
    if (user === "ada") await client.insert("notes", { id: 1, body: "ada" });
    else {
      expect(await notes()).toEqual(EVES_NOTES);
      await expect.poll(() => collection.toArray).toMatchObject(EVES_NOTES);
    }
  },
);

test.each([[[1]], [[1, 2]]])(
  "the streams into the rows %j stop when the user changes",
  async (ids) => {
    const { client, switchTo, notes } = await connect();
    let resume = () => {};
    const switched = new Promise<void>((resolve) => {
      resume = resolve;
    });
    // The first piece has the length of eve's text, so an append would succeed.
    async function* pieces() {
      yield `ad${ids.length}`;
      await switched;
      yield "secret";
    }
    const outcomes = Promise.allSettled(
      ids.map((id) => client.streamInto("notes", { id }, "body", pieces())),
    );
    await expect
      .poll(async () => (await notes()).slice(0, ids.length))
      .toEqual(ids.map((id) => ({ id, body: `ad${ids.length}` })));
    await switchTo("eve");
    resume();
    expect(await outcomes).toMatchObject(ids.map(() => ({ reason: REJECTED })));
    expect(await notes()).toEqual(EVES_NOTES);
  },
);

test("an interrupted transaction does not run again as the next user", async () => {
  const { client, switchTo, notes } = await connect();
  let switched: Promise<void> | undefined;
  const transaction = client.transaction(async (tx) => {
    switched ??= switchTo("eve");
    await switched;
    await tx.insert("notes", { id: 4, body: "secret" });
  });
  await expect(transaction).rejects.toMatchObject(REJECTED);
  expect(await notes()).toEqual(EVES_NOTES);
});

test("a Yjs provider stops instead of copying its document to the next user", async () => {
  const { client, switchTo } = await connect();
  const updates = async () =>
    (await client.query("SELECT id FROM updates")).rows();
  const doc = new Y.Doc();
  const provider = new YjsProvider(client, doc, {
    table: "updates",
    docId: "diary",
  });
  const errors: unknown[] = [];
  provider.onError((error) => errors.push(error));
  await provider.synced;
  doc.getText().insert(0, "secret");
  await expect.poll(updates).toHaveLength(1);
  await switchTo("eve");
  await expect.poll(() => errors).toMatchObject([REJECTED]);
  expect(await updates()).toEqual([]);
});
