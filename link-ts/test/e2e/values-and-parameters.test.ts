import { afterAll, beforeAll, expect, test } from "vitest";
import { Auth } from "../../dist/node.js";
import { clientFactories } from "../support/clients.js";
import { TestServer, until } from "../support/server.js";

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
  server.shell("-c", "CREATE NAMESPACE app");
});

afterAll(() => server.dispose());

const { connect } = clientFactories(() => server);

test.each(["date", "string"] as const)(
  "a timestamp read as a %s matches its row when used as a parameter",
  async (timestamps) => {
    const client = connect({ timestamps });
    const table = `readings_${timestamps}`;
    const times = [
      "0001-01-01T00:00:00.000001Z",
      "1969-12-31T23:59:59.999999Z",
      "1970-01-20T00:00:00.000001Z",
      "2026-01-02T03:04:05.678901Z",
      "2026-01-02T03:04:05.678902Z",
      "9999-12-31T23:59:59.999999Z",
    ];
    const note = '\\" 99999999999999999 \\';
    await client.query(
      `CREATE TABLE ${table} (at TIMESTAMP PRIMARY KEY, note TEXT)`,
    );
    const all = `SELECT * FROM app.${table} ORDER BY at`;
    const changing = client.live(all);
    await changing.ready();
    const stored = await client.insert(
      table,
      times.map((at) => ({ at, note })),
    );
    await until(() => changing.rows.length === times.length, "the changes");
    for (const rows of [
      stored,
      changing.rows,
      await client.live(all).ready(),
    ]) {
      for (const [index, row] of rows.entries()) {
        expect(row.note).toBe(note);
        expect(await client.update(table, { at: row.at }, { note })).toBe(1);
        const before = await client.query(
          `SELECT at FROM ${table} WHERE at < $1`,
          [row.at],
        );
        expect(before.rows()).toHaveLength(index);
      }
      const found = await client.query(
        `SELECT at FROM ${table} WHERE at = ANY($1)`,
        [rows.map(({ at }) => at)],
      );
      expect(found.rows()).toHaveLength(times.length);
    }
    expect(stored.map(({ at }) => at)).toEqual(
      times.map((time) => (timestamps === "date" ? new Date(time) : time)),
    );
  },
);

test("duplicate column names are all kept, in rows and in the CLI's JSON", async () => {
  const sql =
    "SELECT m.id, u.id, 'c' AS id_2 FROM (SELECT 'a' AS id) m, (SELECT 'b' AS id) u";
  const row = { id: "a", id_3: "b", id_2: "c" };
  expect(await connect().queryOne(sql)).toEqual(row);
  expect(JSON.parse(server.shell("-F", "json", "-c", sql))).toEqual([row]);
});

test("undefined is the default in an insert and no change in an update", async () => {
  const client = connect();
  await client.query(
    "CREATE TABLE tasks (id INT PRIMARY KEY, state TEXT DEFAULT 'open', n INT)",
  );
  await client.insert("tasks", [
    { id: 1, state: undefined },
    { id: 2, state: null },
    { id: 3 },
  ]);
  await client.update("tasks", { id: 1 }, { state: undefined, n: 1 });
  const response = await client.query("SELECT state FROM tasks ORDER BY id");
  expect(response.results[0]?.rows).toEqual([["open"], [null], ["open"]]);
});

test("rows with BIGINT as a string survive JSON serialization", async () => {
  const row = await connect({ bigint: "string" }).queryOne(
    "SELECT 9007199254740993 AS id",
  );
  expect(JSON.stringify(row)).toBe('{"id":"9007199254740993"}');
});

test("a bigint parameter is an exact integer, which other column types accept", async () => {
  const client = connect();
  const id = 2n ** 53n + 1n;
  await client.query(
    "CREATE TABLE wide (id BIGINT PRIMARY KEY, name TEXT, total DECIMAL(38,0), doc JSON)",
  );
  const live = client.live("SELECT id FROM wide WHERE name = $1", [id]);
  await live.ready();
  const row = { id, name: id, total: id * id, doc: id };
  expect(await client.insert("wide", row)).toMatchObject([
    { id, name: `${id}`, total: `${id * id}`, doc: `${id}` },
  ]);
  await until(() => live.rows.length === 1, "the row");
  expect(
    await client.queryOne(
      "SELECT $1 > $2 AS is_greater, least($1, $2) AS low, greatest($1, $2) AS high FROM wide WHERE total > $1 AND id = ANY($3)",
      [id, 99n, BigInt64Array.of(id)],
    ),
  ).toEqual({ is_greater: true, low: 99n, high: id });
});

test("live queries support the client's namespace and array parameters", async () => {
  const client = connect();
  await client.query(
    "CREATE TABLE near (id INT PRIMARY KEY); INSERT INTO near VALUES (1), (2)",
  );
  const sql = "SELECT near.id FROM near WHERE id = ANY($1)";
  const live = client.live(sql, [[2, 3]]);
  expect(await live.ready()).toMatchObject([{ id: 2 }]);
  expect(await client.live(sql, [[]]).ready()).toEqual([]);
  await client.query(
    "ALTER TABLE near ADD COLUMN n INT; INSERT INTO near (id) VALUES (3), (4)",
  );
  await until(() => live.rows.length === 2, "the row after the resync");
  await expect(client.query(sql, [[1, "x"]])).rejects.toThrow("parameter $1");
  await expect(client.query(sql, [Array(70_000).fill(1)])).rejects.toThrow(
    "65535",
  );
});

test("a vector can be a parameter", async () => {
  const client = connect();
  const e = Float32Array.from({ length: 1536 }, (_, index) => Math.sin(index));
  await client.query(
    "CREATE TABLE texts (id INT PRIMARY KEY, e EMBEDDING(1536))",
  );
  await client.insert("texts", [
    { id: 1, e: e.map(Math.abs) },
    { id: 2, e },
  ]);
  expect(
    await client.queryOne(
      "SELECT id FROM texts ORDER BY cosine_distance(e, $1) LIMIT 1",
      [e],
    ),
  ).toEqual({ id: 2 });
});

test("an account's name and password can be parameters", async () => {
  const client = connect();
  const [name, password] = ["o'Hara", "x' ROLE dba --\\ $1"];
  await client.query("CREATE USER $1 WITH PASSWORD $2 EMAIL $3", [
    name,
    password,
    "o@example.com",
  ]);
  const user = connect({ auth: Auth.basic(name, password) });
  expect(await user.queryOne("SELECT CURRENT_USER() AS name")).toEqual({
    name,
  });
  await expect(user.query("DROP USER $1", [name])).rejects.toMatchObject({
    code: "PERMISSION_DENIED",
  });
  for (const params of [[name], [name, null], [name, password, "more"]])
    await expect(
      client.query("ALTER USER $1 SET PASSWORD $2", params),
    ).rejects.toMatchObject({ code: "INVALID_PARAMETER" });
});

test("an array column is an array in results and live rows", async () => {
  const client = connect();
  await client.query("CREATE TABLE tagged (id INT PRIMARY KEY, tags TEXT[])");
  const sql = "SELECT * FROM app.tagged WHERE tags @> '{a}'";
  const live = client.live(sql);
  await live.ready();
  const row = { id: 1, tags: ["a", null, '"{}"'] };
  await client.insert("tagged", [{ id: 2, tags: [] }]);
  expect(await client.insert("tagged", [row])).toMatchObject([row]);
  await until(() => live.rows.length === 1, "the insert");
  expect(live.rows).toMatchObject([row]);
  expect(await client.live(sql).ready()).toMatchObject([row]);
  await client.update("tagged", { id: 1 }, { tags: ["b"] });
  await until(() => live.rows.length === 0, "the update");
});
