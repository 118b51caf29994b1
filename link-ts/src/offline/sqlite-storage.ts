// Offline storage in a SQLite database, for React Native.
import type { OfflineStorage } from "./types.js";

/**
 * The methods of expo-sqlite's database that {@link sqliteStorage} calls. They must all use one connection.
 *
 * @example
 * ```ts
 * const database: SqliteDatabase = await openDatabaseAsync("chat-alice.db");
 * ```
 */
export interface SqliteDatabase {
  runAsync(sql: string, params: string[]): Promise<unknown>;
  getAllAsync(sql: string, params: string[]): Promise<unknown[]>;
}

interface Entry {
  key: string;
  value: string;
}

const SET_UP = [
  // A stored write must survive a power loss, whatever default SQLite was compiled with.
  "PRAGMA synchronous = FULL",
  "CREATE TABLE IF NOT EXISTS kalam_entries (key TEXT PRIMARY KEY, value TEXT NOT NULL)",
];

/**
 * The last request of all storages. Requests take turns, because a transaction includes every statement on its connection.
 * expo-sqlite shares a connection between the objects that it returns for one file, so a queue per object is not enough.
 */
let lastRequest: Promise<unknown> = Promise.resolve();

/**
 * Returns the `storage` option for an expo-sqlite database. Open a separate database for each name and user, and run no
 * other statements on it.
 *
 * @example
 * ```ts
 * const storage = sqliteStorage(await openDatabaseAsync("chat-alice.db"));
 * const offline = await createOfflineClient({ url, name: "chat", user: "alice", storage });
 * ```
 */
export function sqliteStorage(database: SqliteDatabase): OfflineStorage {
  const run = (sql: string, ...params: string[]) =>
    database.runAsync(sql, params);
  const select = (filter: string, ...params: string[]) =>
    database.getAllAsync(
      `SELECT key, value FROM kalam_entries WHERE ${filter}`,
      params,
    ) as Promise<Entry[]>;

  let isSetUp = false;
  function enqueue<T>(request: () => Promise<T>): Promise<T> {
    const result = lastRequest.then(async () => {
      if (!isSetUp) {
        // The connection outlives a reload of the JavaScript, and so does its transaction. Without one, this fails.
        await run("ROLLBACK").catch(() => {});
        for (const sql of SET_UP) await run(sql);
      }
      isSetUp = true;
      return request();
    });
    lastRequest = result.catch(() => {});
    return result;
  }

  const write: OfflineStorage["commit"] = async (expected, puts, deletes) => {
    for (const [key, value] of expected) {
      const [entry] = await select("key = ?", key);
      if ((entry?.value ?? null) !== value) return false;
    }
    for (const key of deletes)
      await run("DELETE FROM kalam_entries WHERE key = ?", key);
    for (const entry of puts)
      await run("INSERT OR REPLACE INTO kalam_entries VALUES (?, ?)", ...entry);
    return true;
  };

  return {
    scan: (prefix) =>
      enqueue(async () => {
        // No UTF-8 text contains the byte FF, so the upper bound follows every key that has the prefix.
        const entries = await select(
          "key >= ? AND key < ? || x'FF' ORDER BY key",
          prefix,
          prefix,
        );
        return entries.map(({ key, value }) => [key, value]);
      }),
    commit: (...changes) =>
      enqueue(async () => {
        await run("BEGIN IMMEDIATE");
        try {
          const wasExpected = await write(...changes);
          await run("COMMIT");
          return wasExpected;
        } catch (error) {
          // After some errors, such as a full disk, SQLite has already rolled back.
          await run("ROLLBACK").catch(() => {});
          throw error;
        }
      }),
  };
}
