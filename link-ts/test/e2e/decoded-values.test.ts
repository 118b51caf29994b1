// With `values: "decoded"`, every API returns the same values, and a value that was read can be written back unchanged.
import { createCollection } from "@tanstack/db";
import {
  afterAll,
  beforeAll,
  describe,
  expect,
  onTestFinished,
  test,
} from "vitest";
import { WebSocket } from "ws";
import { Auth, type KalamClient, type Row } from "../../dist/node.js";
import { createOfflineClient, isPending } from "../../dist/offline.js";
import { liveList, liveStore } from "../../dist/store.js";
import { kalamCollectionOptions } from "../../dist/tanstack-db.js";
import { clientFactories } from "../support/clients.js";
import { memoryStorage } from "../support/memory-storage.js";
import { Random } from "../support/random.js";
import {
  ARRAYS,
  type Sample,
  SCALARS,
  VECTORS,
} from "../support/random-values.js";
import { TestServer, until } from "../support/server.js";

const ROWS = 60;
let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

const { connect, proxiedClient } = clientFactories(() => server);
const decoding = () => connect({ values: "decoded" });

/** Returns an offline client, and a function that switches its network. */
async function connectOffline(table: string) {
  const { proxy, setOffline } = await proxiedClient();
  const client = await createOfflineClient({
    url: proxy.url,
    auth: Auth.basic(server.user, server.password),
    reconnect: { delayFirstMs: 20, delayMaxMs: 100 },
    values: "decoded",
    name: "test",
    user: server.user,
    keys: { [table]: ["id"] },
    storage: memoryStorage(),
    WebSocket: WebSocket as never,
  });
  onTestFinished(() => client.close());
  return { client, setOffline };
}

/** Sorts rows by `id`, and removes their system columns and those of TanStack DB. */
const plain = (rows: Iterable<Row>) =>
  [...rows]
    .map((row) =>
      Object.fromEntries(
        Object.entries(row).filter(([name]) => !/^[_$]/.test(name)),
      ),
    )
    .sort((a, b) => Number(a.id) - Number(b.id));

describe.each([
  { name: "scalars", seed: 1, types: { ...SCALARS, ...VECTORS } },
  { name: "arrays", seed: 2, types: ARRAYS },
])("$name", ({ name, seed, types }) => {
  const random = new Random(seed);
  const columns = Object.entries(types).map(([type, sample]) => ({
    name: type.toLowerCase().replace(/\W.*|$/, "_value"),
    type,
    samples: Array.from({ length: ROWS }, (): Sample | [null, null] =>
      random.below(10) ? sample(random) : [null, null],
    ),
  }));
  const rowsOf = (part: 0 | 1): Row[] =>
    Array.from({ length: ROWS }, (_, id) => ({
      id,
      ...Object.fromEntries(
        columns.map(({ name, samples }) => [name, samples[id]?.[part]]),
      ),
    }));
  const expected = rowsOf(1);
  const definition = `(id INT, ${columns.map(({ name, type }) => `${name} ${type}`)}`;
  let tables = 0;

  async function createTable(): Promise<string> {
    const table = `app.${name}_${++tables}`;
    await connect().query(
      `CREATE TABLE ${table} ${definition}, PRIMARY KEY (id))`,
    );
    return table;
  }

  /** Stores the samples as SQL literals, which involves no conversion by a client. */
  async function fill(table: string): Promise<void> {
    const tuples = rowsOf(0).map((row) =>
      Object.values(row).map((text) => (text === null ? "NULL" : `'${text}'`)),
    );
    await connect().query(
      `INSERT INTO ${table} VALUES (${tuples.join("), (")})`,
    );
  }

  async function filledTable(): Promise<string> {
    const table = await createTable();
    await fill(table);
    return table;
  }

  /** Returns the cells of a table. Timestamps are text, because a number would be rounded. */
  async function storedIn(table: string) {
    const list = columns.map(({ name, type }) =>
      /TIMESTAMP|DATETIME/.test(type) ? `${name}::TEXT` : name,
    );
    const { results } = await connect().query(
      `SELECT ${list} FROM ${table} ORDER BY id`,
    );
    expect(results[0]?.rows).toHaveLength(ROWS);
    return results[0]?.rows;
  }

  async function expectRoundTrip(rows: Iterable<Row>, original: string) {
    const read = plain(rows);
    expect(read).toEqual(expected);
    const copy = await createTable();
    await decoding().insert(copy, read);
    expect(await storedIn(copy)).toEqual(await storedIn(original));
  }

  type Read = (
    client: KalamClient,
    table: string,
    all: string,
  ) => Promise<Iterable<Row>>;

  async function loaded(store: {
    get(): { rows: readonly Row[] };
    subscribe(listener: () => void): () => void;
  }) {
    onTestFinished(store.subscribe(() => {}));
    await until(() => store.get().rows.length === ROWS, "the store loads");
    return store.get().rows;
  }

  test.each<[string, Read]>([
    ["a query", async (client, _, all) => (await client.query(all)).rows()],
    [
      "an array transaction",
      async (client, _, all) => (await client.transaction([all])).rows(),
    ],
    [
      "an interactive transaction",
      (client, _, all) =>
        client.transaction(async (tx) => (await tx.query(all)).rows()),
    ],
    [
      "RETURNING",
      async (client, table) =>
        (await client.query(`UPDATE ${table} SET id = id RETURNING *`)).rows(),
    ],
    [
      "a routine",
      async (client, table, all) => {
        await client.query(
          `CREATE FUNCTION ${table}() RETURNS TABLE ${definition}) LANGUAGE sql AS $$ ${all} $$`,
        );
        return client.call(table);
      },
    ],
    ["a live query", (client, _, all) => client.live(all).ready()],
    ["a store", (client, _, all) => loaded(liveStore(client, all))],
    [
      "a list",
      (client, table) =>
        loaded(liveList(client, { table, by: "id", pageSize: ROWS })),
    ],
  ])("%s returns values that can be written back", async (_, read) => {
    const table = await filledTable();
    await expectRoundTrip(
      await read(decoding(), table, `SELECT * FROM ${table}`),
      table,
    );
  });

  test("so do changes, in live queries, subscriptions and topics", async () => {
    const [client, table] = [decoding(), await createTable()];
    await client.query(
      `CREATE TOPIC ${table}_topic; ALTER TOPIC ${table}_topic ADD SOURCE ${table} ON INSERT WITH (payload = 'full')`,
    );
    const all = `SELECT * FROM ${table}`;
    const live = client.live(all);
    const [subscribed, followed, consumed]: [Row[], Row[], Row[]] = [
      [],
      [],
      [],
    ];
    await client.subscribe(table, (event) => {
      if ("rows" in event) subscribed.push(...(event.rows ?? []));
    });
    await client.follow(all, ({ rows }) => followed.push(...rows));
    await live.ready();
    await fill(table);
    const stopping = new AbortController();
    await client.consume(
      `${table}_topic`,
      { group: "test", from: "earliest", signal: stopping.signal },
      ({ row }) => {
        if (consumed.push(row) === ROWS) stopping.abort();
      },
    );
    await client.sync();
    for (const rows of [live.rows, subscribed, followed, consumed])
      await expectRoundTrip(rows, table);
  });

  test("updates and their deltas are decoded", async () => {
    const [client, source, table] = [
      decoding(),
      await filledTable(),
      await createTable(),
    ];
    // Only the changes of a large row are sent as deltas.
    await client.query(`ALTER TABLE ${table} ADD COLUMN padding TEXT`);
    const padding = "x".repeat(5_000);
    await client.insert(table, { id: 0, padding });
    const live = client.live(`SELECT * FROM ${table}`);
    await live.ready();
    for (const { id, ...values } of (
      await client.query(`SELECT * FROM ${source}`)
    ).rows()) {
      await client.update(table, { id: 0 }, values, { sync: true });
      expect(plain(live.rows)).toEqual([
        { ...expected[id as number], id: 0, padding },
      ]);
    }
  });

  test("a TanStack DB collection reads and writes them", async () => {
    const [client, source, copy] = [
      decoding(),
      await filledTable(),
      await createTable(),
    ];
    const open = (table: string) => {
      const collection = createCollection(
        kalamCollectionOptions<Row>({ client, table, key: "id" }),
      );
      onTestFinished(() => collection.cleanup());
      return collection;
    };
    const [from, to] = [open(source), open(copy)];
    await Promise.all([from.preload(), to.preload()]);
    await to.insert(plain(from.values())).isPersisted.promise;
    expect(plain(to.values())).toEqual(expected);
    expect(await storedIn(copy)).toEqual(await storedIn(source));
  });

  test("pending rows have the values that the server will return", async () => {
    const [source, table] = [await filledTable(), await createTable()];
    const rows = (await decoding().query(`SELECT * FROM ${source}`)).rows();
    const { client, setOffline } = await connectOffline(table);
    const mapped = new Map<unknown, Row>();
    const map = (row: Row) => mapped.set(row.id, row).get(row.id);
    const optimistic = { table, map };
    const query = client.live(`SELECT * FROM ${table}`, [], { optimistic });
    await query.ready();
    await setOffline(true);
    const write = await client.outbox.insert(table, rows);
    await until(() => query.rows.length === ROWS, "the rows are shown");
    expect(query.rows.every(isPending)).toBe(true);
    expect(plain(mapped.values())).toEqual(expected);
    await expectRoundTrip(query.rows, source);
    await setOffline(false);
    await expectRoundTrip((await write.committed()).rows(), source);
    expect(await storedIn(table)).toEqual(await storedIn(source));
    await until(() => !query.rows.some(isPending), "the rows are confirmed");
    expect(plain(query.rows)).toEqual(expected);
  });
});

test("by default, values keep their encoding", async () => {
  const sql = `SELECT '{"a": 1}'::JSON AS j, '1970-01-03'::DATE AS d, '00:00:01'::TIME AS t, '{7}'::BIGINT[] AS a`;
  for (const client of [connect(), connect({ values: "encoded" })])
    expect(await client.queryOne(sql)).toEqual({
      j: '{"a": 1}',
      d: 2,
      t: 1_000_000,
      a: ["7"],
    });
});

test("computed arrays are decoded in every dimension", async () => {
  const row = await decoding().queryOne(
    `SELECT array_agg(day) AS days, ARRAY[ARRAY[1], ARRAY[2]] AS nested, array_agg(bytes) AS bytes, array_agg(list) AS lists
     FROM (SELECT '2024-02-29'::DATE AS day, '\\x01'::BYTEA AS bytes, ARRAY['\\x02'::BYTEA] AS list) one`,
  );
  expect(row).toEqual({
    days: ["2024-02-29"],
    nested: [[1n], [2n]],
    bytes: [Uint8Array.of(1)],
    lists: [[Uint8Array.of(2)]],
  });
});

test("an unchanged JSON object keeps its text, and a changed one is serialized", async () => {
  const client = decoding();
  const read = async (text: string) =>
    (await client.queryOne("SELECT $1::JSON AS j", [text]))?.j as Row;
  const written = async (value: unknown) =>
    (await connect().queryOne("SELECT $1::JSON AS j", [value]))?.j;
  const text = '{"b": 1.10, "1": 2}';
  const value = await read(text);
  expect(await written(value)).toBe(text);
  value.b = 3;
  expect(await written(value)).toBe('{"1":2,"b":3}');

  const large = await read('{"id": 9007199254740993}');
  const nested = await read('{"a": {"n": [0.1234567890123456789]}, "b": {}}');
  for (const copy of [
    { ...large, seen: true },
    { large },
    [large],
    { ...nested },
    nested.a,
  ])
    await expect(written(copy)).rejects.toMatchObject({
      code: "INVALID_PARAMETER",
    });
  expect(await written({ ...large, id: 1 })).toBe('{"id":1}');
  expect(await written({ ...nested, a: 1 })).toBe('{"a":1,"b":{}}');
  large.name = "changed";
  await expect(written(large)).rejects.toMatchObject({
    code: "INVALID_PARAMETER",
  });
  const list = await read('["a", "9007199254740993"]');
  expect(
    await client.queryOne("SELECT 'a' = ANY($1) AS found", [list]),
  ).toEqual({ found: true });
});

test("a number beyond 2^53 is a DOUBLE, but no BIGINT", async () => {
  const client = decoding();
  await client.query("CREATE TABLE rounded (id BIGINT PRIMARY KEY, x DOUBLE)");
  const id = 1_234_567_890_123_456_789n;
  const x = Number(id);
  await expect(client.insert("rounded", { id: x })).rejects.toThrow();
  expect(await client.insert("rounded", { id, x })).toEqual([{ id, x }]);
  await expect(client.delete("rounded", { id: x })).rejects.toThrow();
  expect(await client.delete("rounded", { x })).toBe(1);
});

test("a number beyond 2^53 in an array is a DOUBLE or JSON, but no BIGINT", async () => {
  const client = decoding();
  await client.query(
    "CREATE TABLE lists (id BIGINT PRIMARY KEY, x DOUBLE, ids BIGINT[], xs DOUBLE[], doc JSON)",
  );
  const remove = (column: string, list: number[]) =>
    client.query(`DELETE FROM lists WHERE ${column} = ANY($1)`, [list]);
  const invalid = { code: "INVALID_PARAMETER" };
  for (const x of [2 ** 53, 2 ** 53 + 2, 2 ** 60]) {
    const row = { id: BigInt(String(x)), x, xs: [x], doc: [x] };
    await expect(
      client.insert("lists", { ...row, ids: [x] }),
    ).rejects.toMatchObject(invalid);
    expect(await client.insert("lists", row)).toMatchObject([row]);
    await expect(remove("id", [1, x])).rejects.toMatchObject(invalid);
    await remove("x", [1, x]);
    expect(await client.queryOne("SELECT count(*) AS n FROM lists")).toEqual({
      n: 0n,
    });
  }
});

test("a date beyond four-digit years has an expanded year, which the server rejects", async () => {
  const client = decoding();
  await client.query("CREATE TABLE far (day DATE PRIMARY KEY)");
  const days = [-800_000, 3_000_000, 2_147_483_647];
  const rows = await client.insert(
    "far",
    days.map((day) => ({ day })),
  );
  expect(rows.map(({ day }) => day)).toEqual([
    "-000221-09-04",
    "+010183-09-21",
    "+5881580-07-11",
  ]);
  for (const row of rows)
    await expect(client.insert("far", row)).rejects.toMatchObject({
      code: "INVALID_PARAMETER",
    });
});

test("presence and streamInto take decoded values", async () => {
  const client = decoding();
  await client.query(`CREATE TABLE diary (day DATE, at TIME, body TEXT, PRIMARY KEY (day, at));
    CREATE STREAM TABLE cursors (day DATE, place JSON) WITH (TTL_SECONDS = 600, ON_DISCONNECT = 'DELETE')`);
  const [key = {}] = await client.insert("diary", {
    day: "2080-01-02",
    at: "00:00:00.000100",
  });
  await client.streamInto("diary", { day: key.day, at: key.at }, "body", [
    "Dear ",
    "diary",
  ]);
  expect(await client.queryOne("SELECT * FROM diary")).toEqual({
    ...key,
    body: "Dear diary",
  });

  const row = { day: key.day, place: { x: 1 } };
  const cursors = client.live("SELECT day, place FROM cursors");
  const presence = client.presence("cursors", row);
  await until(() => cursors.rows.length > 0, "the row is present");
  expect(plain(cursors.rows)).toEqual([row]);
  presence.close();
});
