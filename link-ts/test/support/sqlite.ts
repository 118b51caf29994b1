// A SQLite file with the methods of expo-sqlite's database.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import sqlite from "node-sqlite3-wasm";
import { onTestFinished } from "vitest";

/** Returns the path of a database that is deleted with the test. */
export function sqliteFile(): string {
  const directory = mkdtempSync(join(tmpdir(), "kalam-sqlite-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  return join(directory, "app.db");
}

export function openSqlite(file: string) {
  const database = new sqlite.Database(file);
  const close = () => {
    if (database.isOpen) database.close();
  };
  onTestFinished(close);
  return {
    runAsync: async (sql: string, params: string[]) =>
      database.run(sql, params),
    getAllAsync: async (sql: string, params: string[]) =>
      database.all(sql, params),
    close,
  };
}
