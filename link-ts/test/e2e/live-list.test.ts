// Tests `liveList`, first against a model of its table.
// @tier slow
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { WebSocket } from "ws";
import {
  Auth,
  type KalamClient,
  type SocketConstructor,
} from "../../dist/node.js";
import { type LiveListOptions, liveList } from "../../dist/store.js";
import { clientFactories } from "../support/clients.js";
import { byForm } from "../support/form.js";
import { Random } from "../support/random.js";
import { TestServer, until } from "../support/server.js";

interface Item {
  id: number;
  rank: number;
}

let server: TestServer;
const { connect, proxiedClient } = clientFactories(() => server);

beforeAll(async () => {
  server = await TestServer.start();
  server.shell(
    "-c",
    `CREATE NAMESPACE app;
    CREATE SHARED TABLE app.numbers (id INT PRIMARY KEY);
    INSERT INTO app.numbers SELECT value FROM generate_series(1, 18000)`,
  );
});

afterAll(() => server.dispose());

const becomes = <T>(read: () => T) =>
  expect.poll(read, { timeout: 90_000, interval: 5 });
const sequence = (first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, index) => first + index);

/** Subscribes to a list until the test finishes. */
function watch<T extends { id: unknown } = Item>(
  client: KalamClient,
  options: LiveListOptions<T>,
) {
  const { get, subscribe } = liveList<T>(client, options);
  const waiters: (() => void)[] = [];
  const end = subscribe(() => {
    for (const wake of waiters.splice(0)) wake();
  });
  onTestFinished(end);
  const settled = async () => {
    for (;;) {
      const { status, error, isLoadingMore, isLoadingPrevious } = get();
      if (error) throw error;
      if (status === "live" && !isLoadingMore && !isLoadingPrevious)
        return get();
      await new Promise<void>((wake) => waiters.push(wake));
    }
  };
  const load = async (method: "loadMore" | "loadPrevious") => {
    (await settled())[method]();
    return settled();
  };
  const loadAll = async () => {
    while ((await settled()).hasMore) await load("loadMore");
    while ((await settled()).hasPrevious) await load("loadPrevious");
  };
  const ids = () => get().rows.map(({ id }) => id);
  return { get, subscribe, end, settled, load, loadAll, ids };
}

test.each(sequence(0, byForm(3, 29, 299)))(
  "a list is a gapless part of its table, and pages to both ends (seed %i)",
  async (seed) => {
    const random = new Random(seed);
    const root = connect();
    const table = `items_${seed}`;
    let lastId = 0;
    // Ranks repeat, so pages end within groups of equal values.
    const newItem = (): Item => ({ id: ++lastId, rank: random.below(40) });
    const items = Array.from({ length: 60 }, newItem);
    await root.query(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, rank INT);
      CREATE VIEW ${table}_view AS SELECT id, rank FROM ${table}`);
    await root.insert(table, items);
    const { remote, proxy } = await proxiedClient();
    const descending = seed % 2 === 1;
    const isView = seed % 5 === 2;
    const list = watch<Item>(remote, {
      table: isView ? `${table}_view` : table,
      by: "rank",
      descending,
      pageSize: 1 + random.below(4),
      startAt: seed % 3 === 0 ? undefined : random.below(40),
    });
    await list.settled();

    const sign = descending ? -1 : 1;
    const text = (rows: readonly Item[]) =>
      `,${rows.map(({ id, rank }) => `${rank}:${id},`).join("")}`;
    const isPartOfTable = () => {
      const { rows, status, hasMore, hasPrevious } = list.get();
      items.sort((a, b) => sign * (a.rank - b.rank) || a.id - b.id);
      const [all, shown] = [text(items), text(rows)];
      return (
        status === "live" &&
        all.includes(shown) &&
        (hasMore || all.endsWith(shown)) &&
        (hasPrevious || all.startsWith(shown))
      );
    };
    const check = () => until(isPartOfTable, "a part of the table");
    const insert = () => {
      items.push(newItem());
      return root.insert(table, items.at(-1) as Item);
    };
    const remove = () => {
      const [{ id }] = items.splice(random.below(items.length), 1) as [Item];
      return root.delete(table, { id });
    };
    const move = () => {
      const item = random.pick(items);
      item.rank = random.below(40);
      return root.update(table, { id: item.id }, { rank: item.rank });
    };
    const resync = () =>
      root.query(`ALTER TABLE ${table} ADD COLUMN extra_${++lastId} INT`);
    const more = () => list.get().loadMore();
    const previous = () => list.get().loadPrevious();
    const steps = [
      ...[insert, insert, remove, remove, move, move, check, check, check],
      ...[more, more, previous, previous, resync, () => proxy.cut()],
    ];
    for (let step = 0; step < 60; step += 1) await random.pick(steps)();

    await until(async () => {
      await list.loadAll();
      return isPartOfTable() && list.get().rows.length === items.length;
    }, "the whole table");
    list.end();
    await becomes(() => remote.getSubscriptionCount()).toBe(0);
  },
);

test("a write neither hides nor reveals another row", async () => {
  const random = new Random(1);
  const client = connect();
  await client.query(`CREATE SHARED TABLE sparse (id INT PRIMARY KEY);
    INSERT INTO sparse SELECT 2 * value FROM generate_series(1, 40)`);
  const list = watch(client, {
    table: "sparse",
    by: "id",
    pageSize: 4,
    startAt: 41,
  });
  // The third page of each direction is half of its range.
  for (const _ of [1, 2]) await list.load("loadMore");
  for (const _ of [1, 2, 3]) await list.load("loadPrevious");
  const stored = new Set(sequence(1, 40).map((value) => 2 * value));
  for (let step = 0; step < 60; step += 1) {
    const id = 1 + random.below(80);
    const others = () => list.ids().filter((other) => other !== id);
    const before = others();
    if (stored.delete(id))
      await client.delete("sparse", { id }, { sync: true });
    else {
      stored.add(id);
      await client.insert("sparse", { id }, { sync: true });
    }
    expect(others()).toEqual(before);
  }
});

test("a row that moves between ranges is never shown twice", async () => {
  const client = connect();
  await client.query(`CREATE SHARED TABLE moved (id INT PRIMARY KEY, rank INT);
    INSERT INTO moved SELECT value, value FROM generate_series(1, 8)`);
  const list = watch<Item>(client, {
    table: "moved",
    by: "rank",
    pageSize: 2,
    startAt: 5,
  });
  await list.loadAll();
  const repeats = new Set<number>();
  list.subscribe(({ rows }) =>
    repeats.add(rows.length - new Set(list.ids()).size),
  );
  for (const rank of [9, 0, 9]) {
    await client.update("moved", { id: 3 }, { rank });
    await becomes(() => list.ids().indexOf(3)).toBe(rank ? 7 : 0);
  }
  expect([...repeats]).toEqual([0]);
});

test.each([
  { descending: false, startAt: undefined, ids: [1, 2, 3, 4, 5, 6] },
  { descending: false, startAt: 3, ids: [1, 2, 3, 4, 5, 6] },
  { descending: true, startAt: undefined, ids: [5, 6, 4, 3, 2, 1] },
  { descending: true, startAt: 2, ids: [5, 6, 4, 3, 2, 1] },
])(
  "a list has the rows whose sort column is NULL (descending: $descending, startAt: $startAt)",
  async ({ ids, ...options }) => {
    const client = connect();
    const table = `undated_${options.descending}_${options.startAt}`;
    await client.query(`CREATE SHARED TABLE ${table} (id INT PRIMARY KEY, rank INT);
      INSERT INTO ${table} VALUES (1, 1), (2, 2), (3, 3), (4, 4), (5, NULL), (6, NULL), (7, NULL)`);
    const list = watch<Item>(client, {
      table,
      by: "rank",
      where: "id < 7",
      pageSize: 1,
      ...options,
    });
    await list.loadAll();
    expect(list.ids()).toEqual(ids);
  },
);

test("a view that omits part of the primary key keeps all its rows", async () => {
  const client = connect();
  await client.query(`CREATE SHARED TABLE pairs (id INT, other INT, PRIMARY KEY (id, other));
    CREATE VIEW halves AS SELECT id FROM pairs;
    INSERT INTO pairs VALUES (1, 1), (1, 2)`);
  const list = watch(client, { table: "halves", by: "id" });
  await list.settled();
  expect(list.ids()).toEqual([1, 1]);
});

test("a chat opens at any message, pages both ways, and downloads at most 1.3 times its rows", async () => {
  await connect().query(`CREATE SHARED TABLE messages (room TEXT, id BIGINT, body TEXT, PRIMARY KEY (room, id));
    INSERT INTO messages SELECT 'lobby', value, 'Message ' || value FROM generate_series(1, 3200)`);
  let bytes = 0;
  class CountingSocket extends WebSocket {
    constructor(url: string) {
      super(url);
      this.on("message", (data: Buffer) => {
        bytes += data.length;
      });
    }
  }
  const client = connect({
    WebSocket: CountingSocket as unknown as SocketConstructor,
  });
  await client.connect();
  bytes = 0;
  const whole = client.live("SELECT * FROM messages");
  await whole.ready();
  whole.close();
  const rowBytes = bytes;

  bytes = 0;
  const list = watch<{ id: bigint }>(client, {
    table: "messages",
    where: "room = $1",
    params: ["lobby"],
    by: "id",
    descending: true,
    startAt: 1_000n,
  });
  const ids = (newest: number, oldest: number) =>
    sequence(oldest, newest).reverse().map(BigInt);
  const opened = await list.settled();
  expect(opened).toMatchObject({ hasMore: true, hasPrevious: true });
  expect(list.ids()).toEqual(ids(1_000, 951));
  for (const pages of [1, 2, 3, 4]) {
    await list.load("loadPrevious");
    await list.load("loadMore");
    expect(list.ids()).toEqual(ids(1_000 + 50 * pages, 951 - 50 * pages));
  }
  await list.loadAll();
  expect(list.ids()).toEqual(ids(3_200, 1));
  expect(bytes).toBeLessThan(1.3 * rowBytes);
  expect(client.getSubscriptionCount()).toBe(13);
  for (const row of opened.rows) expect(list.get().rows).toContain(row);

  await client.insert("messages", { room: "lobby", id: 3_201n });
  await becomes(() => list.ids()[0]).toBe(3_201n);
});

test("a list that opens at its first row shows new rows before it", async () => {
  const client = connect();
  await client.query(`CREATE SHARED TABLE events (id INT PRIMARY KEY, at TIMESTAMP);
    INSERT INTO events VALUES (1, '2026-01-01 00:00:00.000001'), (2, '2026-01-01 00:00:00.000002')`);
  const hit = await client.queryOne("SELECT at FROM events WHERE id = 2");
  const list = watch<{ id: number; at: Date }>(client, {
    table: "events",
    by: "at",
    descending: true,
    startAt: hit?.at as Date,
  });
  expect(await list.settled()).toMatchObject({ hasPrevious: false });
  await client.insert("events", { id: 3, at: "2026-01-02" });
  await becomes(list.ids).toEqual([3, 2, 1]);
});

test("a long list merges its ranges to stay within 16 subscriptions per direction", async () => {
  const client = connect();
  const list = watch(client, {
    table: "numbers",
    by: "id",
    pageSize: 1_000,
    startAt: 18_000,
  });
  await list.loadAll();
  expect(list.ids()).toEqual(sequence(1, 18_000));
  expect(client.getSubscriptionCount()).toBe(1 + 16);
  await client.delete("numbers", { id: 17_500 });
  await becomes(() => list.ids().length).toBe(17_999);
});

test("a list loads single pages of a view whose rows are too large to read ahead", async () => {
  const client = connect();
  await client.query(`CREATE VIEW large AS
    SELECT id, repeat('x', CASE WHEN id > 4 THEN 4500000 ELSE 1 END) AS body FROM numbers WHERE id <= 8`);
  const list = watch(client, { table: "large", by: "id", pageSize: 1 });
  for (let page = 2; page <= 5; page += 1) await list.load("loadMore");
  expect(list.ids()).toEqual(sequence(1, 5));
});

test.each([
  [{ pageSize: 0 }, "`pageSize` must be at least 1"],
  [{ where: "id > $1", startAt: 10 }, "parameter $1 is missing"],
  [{ where: "id -- c\r> $1", startAt: 10 }, "parameter $1 is missing"],
  [
    { where: "id IN ($1, $2)", params: [3], startAt: 10 },
    "parameter $2 is missing",
  ],
])("a list with %j fails, and downloads nothing", async (options, message) => {
  const client = connect();
  const list = watch(client, { table: "numbers", by: "id", ...options });
  await expect(list.settled()).rejects.toMatchObject({
    code: "INVALID_INPUT",
    message,
  });
  expect(client.getSubscriptionCount()).toBe(0);
});

test("a dollar sign in a string or a comment is no parameter", async () => {
  const where = "id = $1 /* $2 */ AND 'it''s $3' <> $$ $4 $$ -- $5";
  const list = watch(connect(), {
    table: "numbers",
    by: "id",
    where,
    params: [3],
  });
  await list.settled();
  expect(list.ids()).toEqual([3]);
});

test("a list pages through a system table", async () => {
  const client = connect();
  for (const name of ["listed1", "listed2", "listed3"])
    await client.query(`CREATE USER ${name} WITH PASSWORD 'Secret-123!'`);
  const list = watch<{ id: unknown; username: string }>(client, {
    table: "system.users",
    where: "username LIKE 'listed%'",
    by: "username",
    pageSize: 2,
  });
  expect((await list.settled()).rows).toHaveLength(2);
  expect(await list.load("loadMore")).toMatchObject({
    rows: [{}, {}, { username: "listed3" }],
    hasMore: false,
  });
});

test("initial rows are shown until as many live rows have loaded", async () => {
  const initialRows = [7, 8, 9].map((id) => ({ id, rank: 0 }));
  const options = { table: "numbers", by: "id", pageSize: 2 } as const;
  const list = watch(connect(), { ...options, initialRows });
  expect(list.get()).toMatchObject({ status: "loading", rows: initialRows });
  await list.settled();
  expect(list.ids()).toEqual([1, 2, 3]);
});

test("a page that is requested while offline loads after the reconnect", async () => {
  const { remote, setOffline } = await proxiedClient();
  const list = watch(remote, { table: "numbers", by: "id", pageSize: 2 });
  await list.settled();
  setOffline(true);
  await becomes(() => list.get().status).toBe("offline");
  list.get().loadMore();
  list.get().loadMore();
  expect(list.get().isLoadingMore).toBe(true);
  setOffline(false);
  await list.settled();
  expect(list.ids()).toEqual([1, 2, 3, 4]);
});

test("a list whose rows were all deleted shows the next page", async () => {
  const client = connect();
  await client.query(`CREATE SHARED TABLE inbox (id INT PRIMARY KEY);
    INSERT INTO inbox SELECT value FROM generate_series(1, 6)`);
  const list = watch(client, { table: "inbox", by: "id", pageSize: 2 });
  await list.settled();
  await client.query("DELETE FROM inbox WHERE id <= 2");
  await becomes(list.ids).toEqual([3, 4]);
});

test("a list that has failed loads on the next loadMore", async () => {
  const client = connect();
  const list = watch(client, { table: "later", by: "id" });
  await expect(list.settled()).rejects.toMatchObject({ code: "NOT_FOUND" });
  await client.query(`CREATE SHARED TABLE later (id INT PRIMARY KEY);
    INSERT INTO later VALUES (1)`);
  list.get().loadMore();
  await list.settled();
  expect(list.ids()).toEqual([1]);
});

test("a list starts again when the user changes", async () => {
  const root = connect();
  await root.query(`CREATE USER TABLE private (id INT PRIMARY KEY);
    CREATE USER ann WITH PASSWORD 'Secret-123!'; CREATE USER bob WITH PASSWORD 'Secret-123!'`);
  const rows = (ids: number[]) => ids.map((id) => ({ id }));
  await root.as("ann").insert("private", rows([1]));
  await root.as("bob").insert("private", rows(sequence(11, 19)));
  let user = "ann";
  const client = connect({ auth: () => Auth.basic(user, "Secret-123!") });
  const list = watch(client, { table: "private", by: "id", pageSize: 2 });
  await list.settled();
  await client.disconnect();
  user = "bob";
  await client.connect();
  expect(list.get()).toMatchObject({ status: "loading", rows: [] });
  expect(await list.settled()).toMatchObject({ hasMore: true });
  expect(list.ids()).toEqual([11, 12]);
});
