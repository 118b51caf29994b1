// Tests TanStack DB collections against a real server.
import {
  type Collection,
  createCollection,
  createLiveQueryCollection,
  eq,
} from "@tanstack/db";
import {
  afterAll,
  beforeAll,
  beforeEach,
  describe,
  expect,
  test,
} from "vitest";
import { Auth, createClient, type KalamClient } from "../../dist/node.js";
import {
  type KalamCollectionConfig,
  kalamCollectionOptions,
  type RowKey,
} from "../../dist/tanstack-db.js";
import { TestServer, until } from "../support/server.js";

interface Message {
  id: bigint;
  room: string;
  body: string | null;
}

type Messages = Collection<Message, RowKey>;

let server: TestServer;
let here: KalamClient;
let elsewhere: KalamClient;
let table = "";
let tables = 0;

function client(): KalamClient {
  return createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
    reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
  });
}

beforeAll(async () => {
  server = await TestServer.start();
  [here, elsewhere] = [client(), client()];
  await here.query("CREATE NAMESPACE tdb");
});

afterAll(async () => {
  await here.disconnect();
  await elsewhere.disconnect();
  await server.dispose();
});

beforeEach(async () => {
  tables += 1;
  table = `tdb.messages_${tables}`;
  await elsewhere.query(
    `CREATE TABLE ${table} (id BIGINT PRIMARY KEY, room TEXT NOT NULL, body TEXT DEFAULT 'empty') WITH (TYPE='SHARED')`,
  );
  await add(1n, "lobby", "one");
  await add(2n, "lobby", "two");
  await add(3n, "attic", "three");
});

const add = (id: bigint, room: string, body: string) =>
  elsewhere.insert(table, { id, room, body });

/** Creates a collection and waits for its initial rows. */
async function follow(
  config: Partial<KalamCollectionConfig<Message>> = {},
): Promise<Messages> {
  const messages = createCollection(
    kalamCollectionOptions<Message>({
      client: here,
      table,
      key: "id",
      startSync: true,
      ...config,
    }),
  );
  await messages.preload();
  return messages;
}

const bodies = (messages: Messages) =>
  Object.fromEntries(messages.toArray.map(({ id, body }) => [id, body]));

const shows = (messages: Messages, wanted: Record<string, string | null>) =>
  until(
    () =>
      JSON.stringify(bodies(messages)) ===
      JSON.stringify(Object.fromEntries(Object.entries(wanted))),
    `${JSON.stringify(wanted)}, but ${JSON.stringify(bodies(messages))}`,
  );

describe("reads", () => {
  test("the initial rows are present once the collection is ready", async () => {
    const messages = await follow();
    expect(messages.status).toBe("ready");
    expect(bodies(messages)).toEqual({ 1: "one", 2: "two", 3: "three" });
    expect(messages.get("2")).toMatchObject({ id: 2n, body: "two" });
  });

  test("an insert elsewhere appears", async () => {
    const messages = await follow();
    await add(4n, "lobby", "four");
    await shows(messages, { 1: "one", 2: "two", 3: "three", 4: "four" });
  });

  test("an update elsewhere replaces the row", async () => {
    const messages = await follow();
    await elsewhere.update(table, { id: 2n }, { body: "TWO" });
    await shows(messages, { 1: "one", 2: "TWO", 3: "three" });
  });

  test("a delete elsewhere removes the row", async () => {
    const messages = await follow();
    await elsewhere.delete(table, { id: 2n });
    await shows(messages, { 1: "one", 3: "three" });
  });

  test("rows leave and enter the filter", async () => {
    const messages = await follow({ where: "room = $1", params: ["lobby"] });
    expect(bodies(messages)).toEqual({ 1: "one", 2: "two" });
    await elsewhere.update(table, { id: 2n }, { room: "attic" });
    await shows(messages, { 1: "one" });
    await elsewhere.update(table, { id: 3n }, { room: "lobby" });
    await shows(messages, { 1: "one", 3: "three" });
  });

  test("a missing table fails with the server's error", async () => {
    const messages = createCollection(
      kalamCollectionOptions<Message>({
        client: here,
        table: "tdb.nothing",
        key: "id",
      }),
    );
    await expect(messages.preload()).rejects.toMatchObject({
      code: "NOT_FOUND",
    });
    expect(messages.status).toBe("error");
  });
});

describe("writes", () => {
  test("an insert is optimistic, and is replaced by the stored row", async () => {
    const messages = await follow();
    const shown: (string | null | undefined)[] = [];
    messages.subscribeChanges(() => shown.push(messages.get("5")?.body));
    const written = messages.insert({ id: 5n, room: "lobby" } as Message);
    expect(messages.has("5")).toBe(true);
    await written.isPersisted.promise;
    expect(messages.get("5")).toMatchObject({ room: "lobby", body: "empty" });
    // The row never disappeared in between.
    expect(new Set(shown)).toEqual(new Set([undefined, "empty"]));
    expect(messages.size).toBe(4);
    const stored = await elsewhere.queryOne(
      `SELECT body FROM ${table} WHERE id = 5`,
    );
    expect(stored).toEqual({ body: "empty" });
  });

  test("a rejected insert is rolled back", async () => {
    const messages = await follow();
    await add(6n, "cellar", "theirs");
    await shows(messages, { 1: "one", 2: "two", 3: "three", 6: "theirs" });
    const lobby = await follow({ where: "room = 'lobby'" });
    const written = lobby.insert({ id: 6n, room: "lobby", body: "mine" });
    expect(bodies(lobby)).toEqual({ 1: "one", 2: "two", 6: "mine" });
    await expect(written.isPersisted.promise).rejects.toMatchObject({
      code: "CONSTRAINT_VIOLATION",
    });
    expect(bodies(lobby)).toEqual({ 1: "one", 2: "two" });
  });

  test("a batch of inserts is atomic", async () => {
    const messages = await follow({ where: "room = 'lobby'" });
    const rows = [7n, 3n].map((id) => ({ id, room: "lobby", body: "" }));
    await expect(
      messages.insert(rows).isPersisted.promise,
    ).rejects.toMatchObject({ code: "CONSTRAINT_VIOLATION" });
    expect(bodies(messages)).toEqual({ 1: "one", 2: "two" });
    expect(
      await elsewhere.queryOne(`SELECT 1 FROM ${table} WHERE id = 7`),
    ).toBeUndefined();
  });

  test("an update is optimistic, then confirmed", async () => {
    const messages = await follow();
    const written = messages.update(["1", "2"], (drafts) => {
      for (const draft of drafts) draft.body = `${draft.body}!`;
    });
    expect(bodies(messages)).toEqual({ 1: "one!", 2: "two!", 3: "three" });
    await written.isPersisted.promise;
    expect(bodies(messages)).toEqual({ 1: "one!", 2: "two!", 3: "three" });
    await shows(await follow({ client: elsewhere }), bodies(messages));
  });

  test("an update to undefined stores NULL", async () => {
    const messages = await follow();
    await messages.update("1", (draft) => {
      draft.body = undefined as unknown as null;
      draft.room = "attic";
    }).isPersisted.promise;
    expect(messages.get("1")).toMatchObject({ room: "attic", body: null });
  });

  test("a rejected update is rolled back", async () => {
    const messages = await follow();
    const written = messages.update("1", (draft) => {
      draft.room = null as unknown as string;
    });
    await expect(written.isPersisted.promise).rejects.toMatchObject({
      code: "CONSTRAINT_VIOLATION",
    });
    expect(messages.get("1")).toMatchObject({ room: "lobby" });
  });

  test("an update that moves a row out of the filter removes it", async () => {
    const messages = await follow({ where: "room = $1", params: ["lobby"] });
    const moved = messages.update("2", (draft) => {
      draft.room = "attic";
    });
    await moved.isPersisted.promise;
    await shows(messages, { 1: "one" });
  });

  test("an insert that does not match the filter is removed", async () => {
    const messages = await follow({ where: "room = $1", params: ["lobby"] });
    await messages.insert({ id: 8n, room: "attic", body: "" }).isPersisted
      .promise;
    expect(bodies(messages)).toEqual({ 1: "one", 2: "two" });
  });

  test("a delete is optimistic, then confirmed", async () => {
    const messages = await follow();
    const written = messages.delete(["1", "3"]);
    expect(bodies(messages)).toEqual({ 2: "two" });
    await written.isPersisted.promise;
    expect(bodies(messages)).toEqual({ 2: "two" });
    expect((await elsewhere.query(`SELECT id FROM ${table}`)).rows()).toEqual([
      { id: 2n },
    ]);
  });
});

describe("writes to one row", () => {
  /** Resolves once all writes are stored, and rejects if any fails. */
  const persisted = (
    ...writes: { isPersisted: { promise: Promise<unknown> } }[]
  ) => Promise.all(writes.map(({ isPersisted }) => isPersisted.promise));
  const stored = async (id: bigint) =>
    elsewhere.queryOne(`SELECT body FROM ${table} WHERE id = $1`, [id]);
  const setBody = (messages: Messages, key: string, body: string) =>
    messages.update(key, (draft) => {
      draft.body = body;
    });

  test("take effect in the order in which they were made", async () => {
    const messages = await follow();
    for (let round = 0; round < 20; round += 1) {
      const typed = ["h", "he", "hel", "hell", `hello ${round}`];
      await persisted(...typed.map((body) => setBody(messages, "1", body)));
      expect(await stored(1n)).toEqual({ body: `hello ${round}` });
    }
    expect(messages.get("1")).toMatchObject({ body: "hello 19" });
  });

  test("can immediately follow its insert or its delete", async () => {
    const messages = await follow();
    const shown: unknown[] = [];
    messages.subscribeChanges(() => shown.push(messages.get("5")?.body));
    const insert = (body: string) =>
      messages.insert({ id: 5n, room: "lobby", body });
    await persisted(insert("new"), setBody(messages, "5", "edited"));
    expect(await stored(5n)).toEqual({ body: "edited" });
    await persisted(
      messages.delete("5"),
      insert("again"),
      messages.delete("5"),
    );
    expect(await stored(5n)).toBeUndefined();
    await shows(messages, { 1: "one", 2: "two", 3: "three" });
    // No earlier state reappeared after a later one.
    const states = shown.filter((body, index) => body !== shown[index - 1]);
    expect(states).toEqual(["new", "edited", undefined, "again", undefined]);
  });

  test("continue after a rejected write, unless it was the insert", async () => {
    const messages = await follow({ where: "room = 'lobby'" });
    const rejected = messages.update("1", (draft) => {
      draft.room = null as unknown as string;
    });
    await persisted(setBody(messages, "1", "ONE"));
    await expect(persisted(rejected)).rejects.toMatchObject({
      code: "CONSTRAINT_VIOLATION",
    });
    expect(await stored(1n)).toEqual({ body: "ONE" });
    // The key belongs to a row that the filter hides.
    const inserted = messages.insert({ id: 3n, room: "lobby", body: "mine" });
    const deleted = messages.delete("3");
    for (const write of [inserted, deleted])
      await expect(persisted(write)).rejects.toMatchObject({
        code: "CONSTRAINT_VIOLATION",
      });
    expect(await stored(3n)).toEqual({ body: "three" });
    expect(bodies(messages)).toEqual({ 1: "ONE", 2: "two" });
  });

  test("are sent while the live query has no connection", async () => {
    const own = client();
    const messages = await follow({ client: own });
    await own.disconnect();
    const writes = ["a", "b"].map((body) => setBody(messages, "1", body));
    await until(
      async () => (await stored(1n))?.body === "b",
      "the second update",
    );
    await own.connect();
    await persisted(...writes);
    await own.disconnect();
  });
});

describe("lifecycle", () => {
  test("a collection resumes after a server restart, with the missed changes", async () => {
    const messages = await follow();
    await here.disconnect();
    await elsewhere.delete(table, { id: 1n });
    await server.stop("SIGKILL");
    await server.start();
    await add(9n, "lobby", "nine");
    expect(bodies(messages)).toEqual({ 1: "one", 2: "two", 3: "three" });
    await here.connect();
    await shows(messages, { 2: "two", 3: "three", 9: "nine" });
  });

  test("a resync keeps the rows that still exist", async () => {
    const messages = await follow();
    const gone: unknown[] = [];
    messages.subscribeChanges((changes) => {
      for (const { type, key } of changes)
        if (type === "delete") gone.push(key);
    });
    await elsewhere.query(
      `ALTER TABLE ${table} ADD COLUMN mood TEXT DEFAULT 'fine'`,
    );
    await until(
      () => (messages.get("1") as Message & { mood?: string })?.mood === "fine",
      "the new column",
    );
    await elsewhere.delete(table, { id: 3n });
    await shows(messages, { 1: "one", 2: "two" });
    expect(gone).toEqual(["3"]);
  });

  test("two collections are joined, and the join follows both", async () => {
    const rooms = `${table}_rooms`;
    await elsewhere.query(
      `CREATE TABLE ${rooms} (name TEXT PRIMARY KEY, title TEXT) WITH (TYPE='SHARED')`,
    );
    await elsewhere.insert(rooms, { name: "lobby", title: "The lobby" });
    const messages = await follow();
    const titles = createCollection(
      kalamCollectionOptions<{ name: string; title: string }>({
        client: here,
        table: rooms,
        key: "name",
      }),
    );
    const joined = createLiveQueryCollection((query) =>
      query
        .from({ message: messages })
        .innerJoin({ room: titles }, ({ message, room }) =>
          eq(message.room, room.name),
        )
        .select(({ message, room }) => ({
          id: message.id,
          title: room.title,
        })),
    );
    await joined.preload();
    const lines = () =>
      joined.toArray.map(({ id, title }) => `${id} ${title}`).sort();
    expect(lines()).toEqual(["1 The lobby", "2 The lobby"]);
    await elsewhere.insert(rooms, { name: "attic", title: "The attic" });
    await until(() => lines().length === 3, "the message of the attic");
    await elsewhere.update(rooms, { name: "lobby" }, { title: "Downstairs" });
    await until(() => lines()[0] === "1 Downstairs", "the new title");
    await elsewhere.delete(table, { id: 2n });
    await until(() => lines().length === 2, "one message less");
    expect(lines()).toEqual(["1 Downstairs", "3 The attic"]);
  });

  test("a composite key distinguishes rows", async () => {
    const pairs = `${table}_pairs`;
    await elsewhere.query(
      `CREATE TABLE ${pairs} (a INT, b TEXT, n INT, PRIMARY KEY (a, b)) WITH (TYPE='SHARED')`,
    );
    const collection = createCollection(
      kalamCollectionOptions<{ a: number; b: string; n: number }>({
        client: here,
        table: pairs,
        key: ["a", "b"],
      }),
    );
    await collection.preload();
    await collection.insert([
      { a: 1, b: "x", n: 1 },
      { a: 1, b: "y", n: 2 },
    ]).isPersisted.promise;
    const key = JSON.stringify(["1", "y"]);
    await collection.update(key, (draft) => {
      draft.n = 3;
    }).isPersisted.promise;
    expect(collection.get(key)).toMatchObject({ a: 1, b: "y", n: 3 });
    expect(collection.size).toBe(2);
  });

  test("timestamps within the same second are different keys", async () => {
    const moments = `${table}_moments`;
    await elsewhere.query(
      `CREATE TABLE ${moments} (at TIMESTAMP PRIMARY KEY, n INT) WITH (TYPE='SHARED')`,
    );
    const rows = [5, 6].map((n) => ({ at: new Date(n), n }));
    await elsewhere.insert(moments, rows);
    const collection = createCollection(
      kalamCollectionOptions<{ at: Date; n: number }>({
        client: here,
        table: moments,
        key: "at",
      }),
    );
    await collection.preload();
    expect(collection.size).toBe(2);
    const key = "1970-01-01T00:00:00.006Z";
    expect(collection.get(key)).toMatchObject({ n: 6 });
    await collection.delete(key).isPersisted.promise;
    expect(collection.toArray).toMatchObject([{ n: 5 }]);
  });

  test("an unqualified table uses the client's namespace", async () => {
    const inside = createClient({
      url: server.url,
      auth: Auth.basic(server.user, server.password),
      namespace: "tdb",
    });
    const messages = await follow({
      client: inside,
      table: table.replace("tdb.", ""),
    });
    await messages.insert({ id: 4n, room: "lobby", body: "four" }).isPersisted
      .promise;
    expect(bodies(messages)).toEqual({
      1: "one",
      2: "two",
      3: "three",
      4: "four",
    });
    await inside.disconnect();
  });

  test("a collection unsubscribes on cleanup", async () => {
    const before = here.getSubscriptionCount();
    const messages = await follow();
    expect(here.getSubscriptionCount()).toBe(before + 1);
    await messages.cleanup();
    expect(here.getSubscriptionCount()).toBe(before);
  });
});

describe("inserts", () => {
  test("a copy of a row is inserted without TanStack's own properties", async () => {
    const messages = await follow();
    const copy = { ...(messages.get("1") as Message), id: 4n };
    expect(copy).toHaveProperty("$key");
    await messages.insert(copy).isPersisted.promise;
    await shows(messages, { 1: "one", 2: "two", 3: "three", 4: "one" });
  });

  async function generatingKeys(): Promise<Messages> {
    table += "_generated";
    await elsewhere.query(
      `CREATE TABLE ${table} (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), room TEXT, body TEXT)`,
    );
    return follow();
  }
  const keyless = { room: "lobby", body: "new" } as Message;

  test("rows without a key appear immediately and are replaced by the stored rows", async () => {
    const messages = await generatingKeys();
    const view = createLiveQueryCollection((q) => q.from({ messages }));
    await view.preload();
    const writes = [
      messages.insert(keyless),
      messages.insert([keyless, keyless]),
    ];
    expect([messages.size, view.size]).toEqual([3, 3]);
    await Promise.all(writes.map(({ isPersisted }) => isPersisted.promise));
    const stored = await elsewhere.query(`SELECT id FROM ${table}`);
    const ids = stored.rows().map(({ id }) => String(id));
    expect(ids).toHaveLength(3);
    expect([...messages.keys()].sort()).toEqual(ids.sort());
    expect(view.toArray.map(({ id }) => String(id)).sort()).toEqual(ids);
  });

  test("a row that still has a temporary key cannot be deleted", async () => {
    const messages = await generatingKeys();
    const inserted = messages.insert(keyless);
    const deleted = messages.delete([...messages.keys()]);
    await expect(deleted.isPersisted.promise).rejects.toThrow(
      "until it is stored",
    );
    await inserted.isPersisted.promise;
    expect(messages.toArray).toMatchObject([{ id: expect.any(BigInt) }]);
  });
});
