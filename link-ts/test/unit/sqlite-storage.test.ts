// Tests `sqliteStorage` with a SQLite file.
import { expect, test } from "vitest";
import { sqliteStorage } from "../../src/offline/sqlite-storage.js";
import { openSqlite, sqliteFile } from "../support/sqlite.js";

const entriesOf = (...keys: string[]) =>
  keys.map((key): [string, string] => [key, `${key}!`]);

test("a scan returns the keys with the prefix in order, also after reopening", async () => {
  const file = sqliteFile();
  const database = openSqlite(file);
  const keys = ["A/1", "a%", "a/", "a/1", "a/2", "a/\u{10ffff}", "a0"];
  await sqliteStorage(database).commit([], entriesOf(...keys).reverse(), []);
  database.close();
  const storage = sqliteStorage(openSqlite(file));
  expect(await storage.scan("")).toEqual(entriesOf(...keys));
  expect(await storage.scan("a/")).toEqual(entriesOf(...keys.slice(2, 6)));
  expect(await storage.scan("a%")).toEqual(entriesOf("a%"));
});

test("a storage opens after a reload within its transaction", async () => {
  const database = openSqlite(sqliteFile());
  await sqliteStorage(database).commit([], entriesOf("a"), []);
  await database.runAsync("BEGIN IMMEDIATE", []);
  await database.runAsync("DELETE FROM kalam_entries", []);
  expect(await sqliteStorage(database).scan("")).toEqual(entriesOf("a"));
});

test("of concurrent commits that expect the same value, only the first applies", async () => {
  const database = openSqlite(sqliteFile());
  const claim = (value: string) =>
    sqliteStorage({ ...database }).commit(
      [["owner", null]],
      [["owner", value]],
      [],
    );
  expect(await Promise.all([claim("one"), claim("two")])).toEqual([
    true,
    false,
  ]);
  const storage = sqliteStorage(database);
  expect(await storage.commit([["owner", "two"]], [], ["owner"])).toBe(false);
  expect(
    await storage.commit([["owner", "one"]], entriesOf("b"), ["owner", "b"]),
  ).toBe(true);
  expect(await storage.scan("")).toEqual(entriesOf("b"));
});

test.each(["ABORT", "ROLLBACK"])(
  "a commit that fails with %s changes nothing, and the next one works",
  async (action) => {
    const database = openSqlite(sqliteFile());
    const storage = sqliteStorage(database);
    await storage.commit([], entriesOf("a"), []);
    await database.runAsync(
      `CREATE TRIGGER fail BEFORE INSERT ON kalam_entries WHEN new.key = 'c' BEGIN SELECT RAISE(${action}, 'disk full'); END`,
      [],
    );
    await expect(
      storage.commit([], entriesOf("b", "c"), ["a"]),
    ).rejects.toThrow("disk full");
    await storage.commit([], entriesOf("d"), []);
    expect(await storage.scan("")).toEqual(entriesOf("a", "d"));
  },
);
