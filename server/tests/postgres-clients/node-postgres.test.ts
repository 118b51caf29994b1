// Tests node-postgres, which sends parameters without types.
import { expect, onTestFinished, test } from "vitest";
import { clientFactories } from "../../../link-ts/test/support/clients.js";
import { useListener } from "./listener.js";

const { server, connect } = useListener();

const values: [string, unknown][] = [
  ["boolean", true],
  ["smallint", -3],
  ["integer", 70_000],
  ["bigint", "9007199254740993"],
  ["real", 0.5],
  ["float", 1e300],
  ["numeric(8,3)", "-12345.670"],
  ["text", "it's \\ 🦀"],
  ["timestamp", new Date(2026, 0, 31, 12, 30, 0, 250)],
  ["timestamptz", new Date("2026-01-31T12:30:00.250Z")],
  ["date", new Date(2026, 0, 31)],
  ["time", "12:30:00"],
  ["jsonb", { a: [1, null, "é"] }],
  ["bytea", Buffer.from([0, 92, 255])],
  ["uuid", "67e55044-10b1-426f-9247-bb680e5fe0c8"],
  ["vector(3)", "[0.5,-1,2]"],
];

test.each(values)("%s survives a round trip", async (type, value) => {
  const pool = connect();
  const table = `of_${type.replace(/\(.*/, "")}`;
  await pool.query(`CREATE TABLE ${table} (id INT PRIMARY KEY, value ${type})`);
  const inserted = await pool.query(
    `INSERT INTO ${table} VALUES (1, $1), (2, $2) RETURNING value`,
    [value, null],
  );
  expect(inserted.rows).toEqual([{ value }, { value: null }]);
  const selected = await pool.query(
    `SELECT value FROM ${table} WHERE value = $1`,
    [value],
  );
  expect(selected.rows).toEqual([{ value }]);
});

test("a pool runs named statements concurrently", async () => {
  const pool = connect({ max: 4 });
  await pool.query("CREATE TABLE hits (id INT PRIMARY KEY, n INT)");
  const text =
    "INSERT INTO hits VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET n = hits.n + 1";
  await Promise.all(
    Array.from({ length: 30 }, (_, index) =>
      pool.query({ name: "hit", text, values: [index % 3] }),
    ),
  );
  expect(
    await pool.query(
      "SELECT * FROM hits WHERE id = ANY($1) ORDER BY id LIMIT $2",
      [[1, 2], 1],
    ),
  ).toMatchObject({ command: "SELECT", rowCount: 1, rows: [{ id: 1, n: 10 }] });
});

test("a transaction is isolated, and a lost update fails with 40001", async () => {
  const pool = connect();
  await pool.query("CREATE TABLE stock (id INT PRIMARY KEY, n INT)");
  const client = await pool.connect();
  onTestFinished(() => client.release());
  const stock = async () => (await pool.query("SELECT n FROM stock")).rows;

  await client.query("BEGIN");
  await client.query("INSERT INTO stock VALUES ($1, $2)", [1, 10]);
  expect(await stock()).toEqual([]);
  await client.query("COMMIT");

  await client.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
  const { rows } = await client.query("SELECT n FROM stock");
  await client.query("UPDATE stock SET n = $1", [rows[0].n - 1]);
  await pool.query("UPDATE stock SET n = 5");
  await expect(client.query("COMMIT")).rejects.toMatchObject({ code: "40001" });
  expect(await stock()).toEqual([{ n: 5 }]);
});

test("a live query on public.notes receives a write", async () => {
  const pool = connect();
  await pool.query("CREATE SCHEMA app");
  await pool.query("CREATE TABLE notes (id INT PRIMARY KEY, body TEXT)");
  const client = clientFactories(server).connect();
  const updates = client
    .live("SELECT id, body FROM public.notes")
    [Symbol.asyncIterator]();
  expect((await updates.next()).value).toEqual([]);
  await pool.query("INSERT INTO notes VALUES ($1, $2)", [1, "hello"]);
  expect((await updates.next()).value).toMatchObject([
    { id: 1, body: "hello" },
  ]);
});
