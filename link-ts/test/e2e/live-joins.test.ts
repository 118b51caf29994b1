// Tests live queries with aliases, expressions, joins and aggregates in each API, against a real server.
import { createCollection } from "@tanstack/db";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { liveList } from "../../dist/store.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { clientFactories } from "../support/clients.js";
import { TestServer } from "../support/server.js";

interface Post {
  id: number;
  room: string;
  author: string;
}

let server: TestServer;
const { connect, proxiedClient } = clientFactories(() => server);
const becomes = <T>(read: () => T) => expect.poll(read, { timeout: 60_000 });

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app;
    CREATE SHARED TABLE app.people (id TEXT PRIMARY KEY, name TEXT);
    CREATE SHARED TABLE app.posts (room TEXT, id INT, author TEXT, at TIMESTAMP DEFAULT '2030-06-01 08:00:00', PRIMARY KEY (room, id));
    CREATE VIEW app.signed AS SELECT p.room, p.id, p.author, a.name FROM app.posts p JOIN app.people a ON a.id = p.author;
    INSERT INTO app.people VALUES ('ann', 'Ann'), ('bob', 'Bob'), ('cy', 'Cy');
    CREATE SHARED TABLE people (id TEXT PRIMARY KEY, name TEXT)`,
  );
});

afterAll(() => server.dispose());

const post = (room: string, id: number, author: string) =>
  connect().insert("posts", { room, id, author });

test("aliases and expressions have JavaScript values, and resume after a reconnect", async () => {
  const { remote, setOffline } = await proxiedClient();
  await post("alias", 1, "ann");
  const live = remote.live(
    "SELECT id AS post, at AS sent, CAST(extract(year FROM at) AS BIGINT) AS year FROM posts WHERE room = 'alias' ORDER BY post DESC",
  );
  const sent = new Date("2030-06-01T08:00:00Z");
  expect(await live.ready()).toMatchObject([{ post: 1, sent, year: 2030n }]);
  expect(remote.getSubscriptions()[0]?.lastSeqId).toBeDefined();
  setOffline(true);
  await post("alias", 2, "ann");
  await post("alias", 3, "ann");
  await connect().delete("posts", { room: "alias", id: 1 });
  setOffline(false);
  await becomes(() => live.rows.map((row) => row.post)).toEqual([3, 2]);
});

test("a join uses the client's namespace for every table, and reloads after a reconnect", async () => {
  const { remote, setOffline } = await proxiedClient();
  await post("join", 1, "ann");
  await post("join", 2, "cy");
  const live = remote.live(
    "SELECT a.name FROM posts p JOIN people a ON a.id = p.author WHERE p.room = $1 ORDER BY p.id DESC",
    ["join"],
  );
  const names = () => live.rows.map(({ name }) => name);
  await becomes(names).toEqual(["Cy", "Ann"]);
  expect(remote.isSubscribedTo("people")).toBe(true);
  await connect().update("people", { id: "cy" }, { name: "Cyrus" });
  await becomes(names).toEqual(["Cyrus", "Ann"]);
  setOffline(true);
  await post("join", 3, "bob");
  await connect().delete("posts", { room: "join", id: 1 });
  setOffline(false);
  await becomes(names).toEqual(["Bob", "Cyrus"]);
});

test("an aggregate has one row, or one row per group", async () => {
  const client = connect();
  const from = "FROM posts WHERE room = 'count'";
  const total = client.live(`SELECT count(*) AS n ${from}`);
  const groups = client.live(
    `SELECT author, count(*) AS n ${from} GROUP BY author ORDER BY n DESC`,
  );
  expect(await total.ready()).toMatchObject([{ n: 0n }]);
  const lengths = new Set<number>();
  total.onRows((rows) => lengths.add(rows.length));
  for (const [id, author] of ["ann", "bob", "bob"].entries())
    await post("count", id, author);
  await becomes(() => total.rows).toMatchObject([{ n: 3n }]);
  await becomes(() => groups.rows).toMatchObject([
    { author: "bob", n: 2n },
    { author: "ann", n: 1n },
  ]);
  expect([...lengths]).toEqual([1]);
});

test("a join and a count see every STREAM row of a key until it expires", async () => {
  const client = connect();
  await client.query(
    "CREATE STREAM TABLE pings (who TEXT PRIMARY KEY) WITH (TTL_SECONDS=3600); INSERT INTO pings VALUES ('ann'), ('ann')",
  );
  const total = client.live("SELECT count(*) AS n FROM pings");
  const named = client.live(
    "SELECT p.who, a.name FROM pings p JOIN people a ON a.id = p.who",
  );
  expect(await total.ready()).toMatchObject([{ n: 2n }]);
  expect(await named.ready()).toHaveLength(2);
  await client.query("ALTER TABLE pings SET TBLPROPERTIES (TTL_SECONDS=1)");
  await becomes(() => total.rows).toMatchObject([{ n: 0n }]);
  await becomes(() => named.rows).toEqual([]);
});

test("a row whose expression fails closes the query with the column's name", async () => {
  const live = connect().live(
    "SELECT 6 / id AS ratio FROM posts WHERE room = 'zero'",
  );
  await live.ready();
  await post("zero", 0, "ann");
  await becomes(() => live.status).toBe("failed");
  expect(live.error?.code).toBe("SUBSCRIPTION_FAILED");
  expect(live.error?.message).toContain("column 'ratio': division by zero");
});

test("a list over a view grows beyond the limit of one result, and stays live", async () => {
  const client = connect();
  await client.query(`INSERT INTO people VALUES ('dee', 'Dee');
    INSERT INTO posts (room, id, author) SELECT 'long', value, CASE WHEN value = 1 THEN 'dee' ELSE 'ann' END FROM generate_series(1, 10010)`);
  const list = liveList<Post & { name: string }>(client, {
    table: "signed",
    where: "room = 'long'",
    by: "id",
    pageSize: 6_000,
  });
  onTestFinished(list.subscribe(() => {}));
  const state = () => {
    const { rows, hasMore, status, isLoadingMore } = list.get();
    return [rows.length, hasMore, status, isLoadingMore];
  };
  await becomes(state).toEqual([6_000, true, "live", false]);
  list.get().loadMore();
  await becomes(state).toEqual([10_010, false, "live", false]);
  await client.update("people", { id: "dee" }, { name: "Delia" });
  await becomes(() => list.get().rows[0]?.name).toBe("Delia");
});

test("a collection whose condition has a subquery supports optimistic writes", async () => {
  const posts = createCollection(
    kalamCollectionOptions<Post>({
      client: connect(),
      table: "posts",
      key: ["room", "id"],
      where: "room = 'write' AND author IN (SELECT id FROM app.people)",
    }),
  );
  await posts.preload();
  const key = JSON.stringify(["write", "1"]);
  await posts.insert({ room: "write", id: 1, author: "ann" }).isPersisted
    .promise;
  await posts.update(key, (row) => {
    row.author = "bob";
  }).isPersisted.promise;
  expect(posts.toArray).toMatchObject([{ id: 1, author: "bob" }]);
  await posts.delete(key).isPersisted.promise;
  expect(posts.size).toBe(0);
});

test("a collection over a view is live, and rolls back a write with a clear error", async () => {
  const signed = createCollection(
    kalamCollectionOptions<Post>({
      client: connect(),
      table: "signed",
      key: "id",
      where: "room = 'view'",
    }),
  );
  await signed.preload();
  await post("view", 1, "ann");
  await becomes(() => signed.toArray).toMatchObject([{ id: 1, name: "Ann" }]);
  await expect(signed.delete(1).isPersisted.promise).rejects.toThrow(
    "writing to the view `app.signed` is not supported",
  );
  await becomes(() => signed.size).toBe(1);
});

test("equal rows of a table without a primary key stay apart", async () => {
  const client = connect();
  await client.query("CREATE TABLE log (line TEXT)");
  await client.insert("log", { line: "same" });
  const live = client.live("SELECT * FROM log");
  const lines = () => becomes(() => live.rows.map((row) => row.line));
  const [first = {}] = await live.ready();
  await client.insert("log", first);
  await lines().toEqual(["same", "same"]);
  await client.query("UPDATE log SET line = 'other' WHERE _row_id = $1", [
    String(first._row_id),
  ]);
  await lines().toEqual(["other", "same"]);
  await client.delete("log", { line: "same" });
  await lines().toEqual(["other"]);
});

test("enums are sorted and filtered in declared order, also after a new label", async () => {
  const client = connect();
  await client.query(`CREATE TYPE level AS ENUM ('low', 'mid', 'high');
    CREATE TABLE alerts (id INT PRIMARY KEY, level level);
    INSERT INTO alerts VALUES (1, 'high'), (2, 'low'), (3, 'mid')`);
  const lives = ["ORDER BY level", "WHERE level > 'low' ORDER BY id"].map(
    (clause) => client.live(`SELECT * FROM alerts ${clause}`),
  );
  const levels = () =>
    lives.map(({ rows }) => rows.map(({ level }) => level).join());
  await becomes(levels).toEqual(["low,mid,high", "high,mid"]);
  await client.query("ALTER TYPE level ADD VALUE 'fatal'");
  await client.insert("alerts", { id: 4, level: "fatal" });
  await becomes(levels).toEqual(["low,mid,high,fatal", "high,mid,fatal"]);
});
