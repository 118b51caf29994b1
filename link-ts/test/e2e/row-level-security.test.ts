// Tests each kind of subscription under row-level security, as its user joins and leaves chat rooms.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import {
  Auth,
  createClient,
  type KalamClient,
  type KalamError,
} from "../../dist/node.js";
import { type LiveListOptions, liveList } from "../../dist/store.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { FaultyProxy } from "../support/proxy.js";
import { TestServer, until } from "../support/server.js";

interface Note {
  room: string;
  id: number;
  author: string;
}

const MINE =
  "room IN (SELECT room FROM app.members WHERE name = CURRENT_USER())";
const PASSWORD = "Secret-123!";

let server: TestServer;
let root: KalamClient;
let users = 0;

beforeAll(async () => {
  server = await TestServer.start();
  root = createClient({
    url: server.url,
    auth: Auth.basic(server.user, server.password),
  });
  await root.query(`CREATE NAMESPACE app;
    CREATE SHARED TABLE app.members (name TEXT, room TEXT, PRIMARY KEY (name, room));
    CREATE SHARED TABLE app.notes (room TEXT, id INT, author TEXT, PRIMARY KEY (room, id));
    CREATE POLICY reads ON app.notes FOR SELECT USING (${MINE});
    CREATE POLICY writes ON app.notes FOR INSERT WITH CHECK (${MINE});
    CREATE POLICY edits ON app.notes FOR UPDATE USING (author = CURRENT_USER());
    CREATE POLICY deletes ON app.notes FOR DELETE USING (author = CURRENT_USER());
    CREATE STREAM TABLE app.online (room TEXT, name TEXT DEFAULT CURRENT_USER(), PRIMARY KEY (room, name))
      WITH (TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC', ON_DISCONNECT='DELETE');
    CREATE POLICY members ON app.online FOR ALL USING (${MINE});
    CREATE POLICY reads_own ON app.online FOR SELECT USING (name = CURRENT_USER());
    CREATE POLICY deletes_own ON app.online FOR DELETE USING (name = CURRENT_USER());
    INSERT INTO app.notes VALUES ('a', 1, 'x'), ('a', 2, 'x'), ('b', 3, 'x');
    INSERT INTO app.notes SELECT 'long', value, 'x' FROM generate_series(101, 600)`);
});

afterAll(() => server.dispose());

/** A user in no room, whose network the test switches off and on. */
async function newcomer() {
  users += 1;
  const name = `user${users}`;
  await root.query(`CREATE USER ${name} WITH PASSWORD '${PASSWORD}'`);
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  const client = createClient({
    url: proxy.url,
    auth: Auth.basic(name, PASSWORD),
    reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
  });
  onTestFinished(async () => {
    await client.disconnect();
    await proxy.stop();
  });
  return {
    name,
    client,
    join: (room: string) => root.insert("app.members", { name, room }),
    leave: (room: string) => root.delete("app.members", { name, room }),
    async offline(meanwhile: () => Promise<unknown>) {
      proxy.isRefusing = true;
      proxy.cut();
      await meanwhile();
      proxy.isRefusing = false;
    },
  };
}

const becomes = <T>(read: () => T | Promise<T>) =>
  expect.poll(read, { timeout: 60_000, interval: 10 });

test("live rows, follow and a collection reflect joined and left rooms, even while offline", async () => {
  const { client, join, leave, offline } = await newcomer();
  const sql = "SELECT * FROM app.notes";
  const reasons = new Set<string>();
  const live = client.live<Note>(sql, [], {
    onResync: (reason) => reasons.add(reason),
  });
  const followed = new Set<number | undefined>();
  await client.follow<Note>(sql, ({ reset, rows, removed }) => {
    if (reset) followed.clear();
    for (const { id } of removed) followed.delete(id);
    for (const { id } of rows) followed.add(id);
  });
  const collection = createCollection(
    kalamCollectionOptions<Note>({
      client,
      table: "app.notes",
      key: ["room", "id"],
    }),
  );
  await Promise.all([live.ready(), collection.preload()]);
  const ids = (rows: readonly Note[]) => rows.map(({ id }) => id).sort();
  const allHave = (...expected: number[]) =>
    becomes(() => [
      ids(live.rows),
      [...followed].sort(),
      ids(collection.toArray),
    ]).toEqual([expected, expected, expected]);

  await join("a");
  await allHave(1, 2);
  await join("b");
  await allHave(1, 2, 3);
  await leave("a");
  await allHave(3);
  await offline(() => Promise.all([join("a"), leave("b")]));
  await allHave(1, 2);
  await leave("a");
  await allHave();
  expect([...reasons]).toEqual(["rights_changed"]);
});

test("a collection rolls back writes that no policy allows", async () => {
  const { name, client, join } = await newcomer();
  await join("c");
  await root.insert("app.notes", { room: "c", id: 4, author: "x" });
  const notes = createCollection(
    kalamCollectionOptions<Note>({
      client,
      table: "app.notes",
      key: ["room", "id"],
    }),
  );
  await notes.preload();
  const key = (id: number) => JSON.stringify(["c", String(id)]);
  const fails = (
    change: { isPersisted: { promise: Promise<unknown> } },
    code: string,
  ) => expect(change.isPersisted.promise).rejects.toMatchObject({ code });

  await fails(
    notes.insert({ room: "a", id: 5, author: name }),
    "PERMISSION_DENIED",
  );
  await fails(
    notes.update(key(4), (note) => {
      note.author = name;
    }),
    "NOT_FOUND",
  );
  await fails(notes.delete(key(4)), "PERMISSION_DENIED");
  await notes.insert({ room: "c", id: 6, author: name }).isPersisted.promise;
  await notes.delete(key(6)).isPersisted.promise;
  expect(notes.toArray).toMatchObject([{ id: 4, author: "x" }]);
});

function watch(client: KalamClient, options: Partial<LiveListOptions<Note>>) {
  const list = liveList<Note>(client, {
    table: "app.notes",
    by: "id",
    pageSize: 10,
    ...options,
  });
  const lengths: number[] = [];
  onTestFinished(list.subscribe(() => lengths.push(list.get().rows.length)));
  const has = (count: number, hasMore: boolean) =>
    becomes(() => ({
      ...list.get(),
      rows: list.get().rows.length,
    })).toMatchObject({
      rows: count,
      hasMore,
      status: "live",
      isLoadingMore: false,
    });
  return { list, lengths, has };
}

test("a list loads one page of a joined room, and has no more pages after leaving", async () => {
  const { client, join, leave, offline } = await newcomer();
  const { list, lengths, has } = watch(client, {
    where: "room = $1",
    params: ["long"],
  });
  await has(0, false);
  await join("long");
  await has(10, true);
  for (const count of [20, 30]) {
    list.get().loadMore();
    await has(count, true);
  }
  await leave("long");
  await has(0, false);
  await offline(() => join("long"));
  await has(10, true);
  expect(Math.max(...lengths)).toBe(30);
  expect(client.getSubscriptionCount()).toBe(1);
});

test("a list of several rooms keeps its length when another is joined", async () => {
  const { client, join } = await newcomer();
  await join("long");
  const { list, lengths, has } = watch(client, {});
  await has(10, true);
  list.get().loadMore();
  await has(20, true);
  lengths.length = 0;
  await join("a");
  await until(() => list.get().rows[0]?.id === 1, "the other room");
  await has(20, true);
  expect(new Set(lengths)).toEqual(new Set([20]));
  list.get().loadMore();
  await has(30, true);
  const long = Array.from({ length: 28 }, (_, index) => 101 + index);
  expect(list.get().rows.map(({ id }) => id)).toEqual([1, 2, ...long]);
});

test("presence survives changes to other rooms, and is removed when its own room is left", async () => {
  const { name, client, join, leave } = await newcomer();
  await join("a");
  const errors: KalamError[] = [];
  const here = client.presence(
    "app.online",
    { room: "a" },
    { onError: (error) => errors.push(error) },
  );
  const rooms = async () =>
    (await root.query("SELECT room FROM app.online WHERE name = $1", [name]))
      .rows()
      .map(({ room }) => room);
  await becomes(rooms).toEqual(["a"]);
  await join("b");
  here.set({ room: "b" });
  await becomes(rooms).toEqual(["b"]);
  await leave("a");
  await leave("b");
  await becomes(rooms).toEqual([]);
  await becomes(() => errors.map(({ code }) => code)).toEqual([
    "PERMISSION_DENIED",
  ]);
  await becomes(() => client.getSubscriptionCount()).toBe(0);
});
