// The `kalam-link/tanstack-db` entry point: a TanStack DB collection with live reads and optimistic updates.
import type {
  BaseCollectionConfig,
  CollectionConfig,
  DeleteMutationFnParams,
  InsertMutationFnParams,
  SyncConfig,
  UpdateMutationFnParams,
} from "@tanstack/db";
import { type KalamClient, KalamError, type Row } from "kalam-link";
import {
  checkTableName,
  conditions,
  insertInto,
  invalid,
  qualified,
  updateSet,
} from "./build-statements.js";
import { newRequestId } from "./request-id.js";
import { RowWriteQueue } from "./row-write-queue.js";
import { SyncedRows } from "./synced-rows.js";

/**
 * The key of a row in a collection. It is the primary key value, with a BIGINT as a string and a `Date` as an ISO 8601
 * string. A composite key is a JSON array of strings.
 *
 * @example
 * ```ts
 * const key: RowKey = JSON.stringify(["lobby", "7"]);
 * ```
 */
export type RowKey = string | number;

/**
 * Options for {@link kalamCollectionOptions}. TanStack DB's own options, such as `gcTime`, `startSync` and `compare`,
 * are passed through.
 *
 * @example
 * ```ts
 * const config: KalamCollectionConfig<Message> = { client, table: "chat.messages", key: "id" };
 * ```
 */
export interface KalamCollectionConfig<T extends object>
  extends Omit<
    BaseCollectionConfig<T, RowKey>,
    "getKey" | "onInsert" | "onUpdate" | "onDelete" | "schema" | "syncMode"
  > {
  client: KalamClient;
  /** The table name. An unqualified name uses the client's namespace. */
  table: string;
  /** The primary key column, or the columns of a composite key in order. */
  key: (keyof T & string) | readonly (keyof T & string)[];
  /**
   * A SQL condition, without the WHERE keyword. By default, the collection has all rows. The condition can have
   * subqueries.
   */
  where?: string;
  /** The values of `$1`, `$2`, … in `where`. */
  params?: readonly unknown[];
}

/**
 * Returns options for TanStack DB's `createCollection`. One live query keeps the collection in sync with the table, or
 * with the rows that match `where`.
 *
 * Writes are optimistic: they are visible immediately, and are rolled back if the server rejects them. While the server
 * is unreachable, they are queued in memory. A write is retried for as long as its error is `retryable`. An update fails
 * with `NOT_FOUND` if the row no longer exists or no policy allows the update, and a denied delete fails with
 * `PERMISSION_DENIED`.
 *
 * A batch of inserts or deletes is one atomic statement. A batch of updates is written row by row. Writes to the same
 * row are applied in order. If an insert is rejected, later writes to that row are rolled back too.
 *
 * A row may be inserted without its key if the column has a default. It has a temporary key until the stored row
 * replaces it, and cannot be updated or deleted before then. Such a write fails with `INVALID_INPUT`.
 *
 * When the user's permissions change, the collection adds and removes the affected rows. A collection of a view rolls
 * writes back with `UNSUPPORTED`. For optimistic updates, create one collection per table, and join them in TanStack DB.
 *
 * @example
 * ```ts
 * import { createCollection } from "@tanstack/db";
 * import { kalamCollectionOptions } from "kalam-link/tanstack-db";
 *
 * const messages = createCollection(
 *   kalamCollectionOptions<Message>({ client, table: "chat.messages", key: "id", where: "room = $1", params: ["lobby"] }),
 * );
 * messages.insert({ id: 7n, room: "lobby", body: "Mountains or the sea?" });
 * ```
 */
export function kalamCollectionOptions<T extends object>(
  config: KalamCollectionConfig<T>,
): CollectionConfig<T, RowKey> {
  const { client, table, key, where, params, ...others } = config;
  const writer = new Writer<T>(config);
  return {
    ...others,
    getKey: (row) => collectionKey(row as Row, [key].flat()),
    sync: { rowUpdateMode: "full", sync: (sync) => follow(sync, writer) },
    onInsert: (change) => writer.insert(change),
    onUpdate: (change) => writer.update(change),
    onDelete: (change) => writer.delete(change),
  };
}

/** Syncs the collection from a live query until the returned function is called. */
function follow<T extends object>(
  sync: Parameters<SyncConfig<T, RowKey>["sync"]>[0],
  writer: Writer<T>,
): () => void {
  const { client, synced } = writer;
  const rows = client.live<T & Row>(writer.select(), writer.params);
  rows.onEdits((edits, status) => {
    const changes = synced.take(edits);
    if (changes.length > 0) {
      sync.begin();
      for (const change of changes) sync.write(change);
      sync.commit();
    }
    synced.wake(status);
    if (status === "live") sync.markReady();
    if (status === "failed") sync.markError(rows.error);
  });
  return () => {
    rows.close();
    synced.clear();
  };
}

/** The mutation handlers of a collection. Each sends a write and waits until the live query reflects it. */
class Writer<T extends object> {
  readonly client: KalamClient;
  readonly params: readonly unknown[];
  readonly synced: SyncedRows<T & Row>;
  readonly #table: string;
  readonly #key: readonly string[];
  readonly #where: string | undefined;
  readonly #queue = new RowWriteQueue();

  constructor(config: KalamCollectionConfig<T>) {
    this.client = config.client;
    this.params = config.params ?? [];
    this.#table = qualified(
      checkTableName(config.table),
      config.client.namespace,
    );
    this.#key = [config.key].flat();
    this.#where = config.where;
    this.synced = new SyncedRows((row) => keyOf(row, this.#key));
  }

  select(): string {
    const filter = this.#where === undefined ? "" : ` WHERE ${this.#where}`;
    return `SELECT * FROM ${this.#table}${filter}`;
  }

  async insert({
    transaction,
  }: InsertMutationFnParams<T, RowKey>): Promise<void> {
    const { mutations } = transaction;
    const write = this.#writerForCurrentUser();
    const send = async () => {
      const rows = mutations.map(({ modified }) => writableColumns(modified));
      const { sql, params } = insertInto(this.#table, rows);
      return (await write(`${sql}, _seq`, params)).rows();
    };
    await this.#queue.take(mutations, send, async (response) =>
      Promise.all((await response).map((row) => this.#arrival(row))),
    );
  }

  async update({
    transaction,
  }: UpdateMutationFnParams<T, RowKey>): Promise<void> {
    const { mutations } = transaction;
    const write = this.#writerForCurrentUser();
    const arrivals: Promise<void>[] = [];
    const send = async () => {
      for (const { original, changes } of mutations) {
        // A property that was deleted from the draft is `undefined` here, and is stored as NULL.
        const set = writableColumns(
          Object.fromEntries(
            Object.entries(changes).map(([name, value]) => [
              name,
              value ?? null,
            ]),
          ),
        );
        const { sql, params } = updateSet(
          this.#table,
          this.#keyValues(original as Row),
          set,
        );
        const stored = (await write(`${sql} RETURNING *, _seq`, params)).rows();
        if (stored.length === 0)
          throw new KalamError({
            code: "NOT_FOUND",
            message: `a row of ${this.#table} is gone, or may not be changed`,
          });
        arrivals.push(...stored.map((row) => this.#arrival(row)));
      }
    };
    await this.#queue.take(mutations, send, async (response) => {
      await response;
      await Promise.all(arrivals);
    });
  }

  async delete({
    transaction,
  }: DeleteMutationFnParams<T, RowKey>): Promise<void> {
    const { mutations } = transaction;
    const write = this.#writerForCurrentUser();
    const params: unknown[] = [];
    const filters = mutations.map(
      ({ original }) =>
        `(${conditions(this.#keyValues(original as Row), params)})`,
    );
    const rows = `FROM ${this.#table} WHERE ${filters.join(" OR ")}`;
    const send = async () => {
      const { results } = await write(`DELETE ${rows}`, params);
      if (results[0]?.row_count === mutations.length) return;
      // Either another client deleted a row first or a policy protects it. The server reports neither as an error.
      if ((await write(`SELECT 1 ${rows} LIMIT 1`, params)).rows().length > 0)
        throw new KalamError({
          code: "PERMISSION_DENIED",
          message: `a row of ${this.#table} may not be deleted`,
        });
    };
    // Start watching before the response arrives. By then, the row may have been deleted and its key reused.
    await this.#queue.take(mutations, send, (response) =>
      Promise.all(
        mutations.map(({ original }) =>
          this.synced.gone(keyOf(original as Row, this.#key), response),
        ),
      ),
    );
  }

  /** Returns the function that sends the statements of a mutation. They may wait in the queue while the user changes. */
  #writerForCurrentUser() {
    const checkUser = this.client.newUserCheck();
    checkUser();
    return (sql: string, params: unknown[]) =>
      this.client.writeWithRetry(sql, params, checkUser);
  }

  /** Resolves when the live query has this version of the row or a newer one, or is known never to receive it. */
  async #arrival(stored: Row): Promise<void> {
    const key = keyOf(stored, this.#key);
    if (this.synced.has(key, stored)) return;
    const arrived = this.synced.arrival(key, stored);
    // The write has succeeded, so a failed check must not fail it. Wait for the row or the timeout instead.
    if (!(await this.#matchesFilter(stored).catch(() => true)))
      this.synced.stopWaiting(key);
    await arrived;
  }

  /** Returns whether the row matches `where`. */
  async #matchesFilter(stored: Row): Promise<boolean> {
    if (this.#where === undefined) return true;
    const params = [...this.params];
    const key = conditions(this.#keyValues(stored), params);
    const sql = `SELECT 1 FROM ${this.#table} WHERE (${this.#where}) AND ${key}`;
    return (await this.client.queryOne(sql, params)) !== undefined;
  }

  #keyValues(row: Row): Row {
    if (!hasKey(row, this.#key))
      throw invalid(
        `a row that was inserted into ${this.#table} without its key cannot be changed until it is stored`,
      );
    return Object.fromEntries(this.#key.map((name) => [name, row[name]]));
  }
}

/**
 * Returns the columns to write. It omits `undefined` values, so that defaults apply, and properties that TanStack DB
 * adds, such as `$key`.
 */
function writableColumns(row: object): Row {
  return Object.fromEntries(
    Object.entries(row).filter(
      ([name, value]) =>
        value !== undefined &&
        name !== "_seq" &&
        name !== "_row_id" &&
        !name.startsWith("$"),
    ),
  );
}

const TEMPORARY = "pending:";

/** Returns the collection key. A row whose key the server will generate gets a unique temporary one. */
function collectionKey(row: Row, columns: readonly string[]): RowKey {
  if (hasKey(row, columns)) return keyOf(row, columns);
  const { $key } = row;
  return typeof $key === "string" && $key.startsWith(TEMPORARY)
    ? $key
    : TEMPORARY + newRequestId();
}

function hasKey(row: Row, columns: readonly string[]): boolean {
  return columns.every((name) => row[name] !== undefined);
}

function keyOf(row: Row, columns: readonly string[]): RowKey {
  if (columns.length === 1) {
    const value = row[columns[0] as string];
    return typeof value === "number" ? value : keyText(value);
  }
  return JSON.stringify(columns.map((name) => keyText(row[name])));
}

/** Converts a key value to a string. Dates use `toJSON`, because `String(date)` drops the fraction of a second. */
function keyText(value: unknown): string {
  return String(value instanceof Date ? value.toJSON() : value);
}
