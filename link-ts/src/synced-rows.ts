// Tracks the rows that a TanStack DB collection has received, so that an optimistic write can wait for its stored row.
import type { LiveEdit } from "./live-query.js";
import type { LiveStatus, Row } from "./types.js";

/** A change to apply to a store of rows that is indexed by key. */
export interface KeyedChange<T> {
  type: "insert" | "update" | "delete";
  value: T;
}

/** An optimistic write that waits for the live query to reflect it. */
interface Waiter {
  key: string | number;
  /** Whether the server has confirmed the write. */
  isStored: boolean;
  timer: ReturnType<typeof setTimeout> | undefined;
  isDone(): boolean;
  resolve(): void;
}

/** The time to wait for a stored row while the query is live, in milliseconds. */
export const ARRIVAL_MAX_MS = 10_000;

/** The latest version of each row received from the server, and the writes that wait for a version. */
export class SyncedRows<T extends Row> {
  readonly #keyOf: (row: T) => string | number;
  readonly #rows = new Map<string | number, T>();
  readonly #waiters = new Set<Waiter>();
  /** Whether the live query is loading, offline or catching up. Timeouts are suspended meanwhile. */
  #isBehind = false;

  constructor(keyOf: (row: T) => string | number) {
    this.#keyOf = keyOf;
  }

  /** Applies positional edits and returns them as keyed changes, at most one per key. */
  take(edits: readonly LiveEdit<T>[]): KeyedChange<T>[] {
    const touched = new Map<string | number, T | undefined>();
    for (const edit of edits) {
      if (edit.kind === "reset") {
        for (const key of this.#rows.keys()) touched.set(key, undefined);
        for (const row of edit.rows) touched.set(this.#keyOf(row), row);
        continue;
      }
      if (edit.kind !== "insert") touched.set(this.#keyOf(edit.old), undefined);
      if (edit.kind !== "remove") touched.set(this.#keyOf(edit.row), edit.row);
    }
    return [...touched].flatMap(([key, row]) => this.#put(key, row) ?? []);
  }

  #put(key: string | number, row: T | undefined): KeyedChange<T> | undefined {
    const old = this.#rows.get(key);
    if (row === undefined) {
      this.#rows.delete(key);
      this.stopWaiting(key);
      return old && { type: "delete", value: old };
    }
    this.#rows.set(key, row);
    return { type: old ? "update" : "insert", value: row };
  }

  /** Returns whether this version of the row, or a newer one, has been received. */
  has(key: string | number, version: Row): boolean {
    const row = this.#rows.get(key);
    return row !== undefined && seqOf(row) >= seqOf(version);
  }

  /** Resolves when this version or a newer one arrives, when the row is removed, or after the timeout. */
  arrival(key: string | number, version: Row): Promise<void> {
    const stored = Promise.resolve();
    return this.#wait(key, stored, () => this.has(key, version));
  }

  /** Resolves when the row is removed, or after a timeout that starts with the server's response. */
  gone(key: string | number, response: Promise<unknown>): Promise<void> {
    return this.#wait(key, response, () => !this.#rows.has(key));
  }

  /** Resolves all waiters for this row. */
  stopWaiting(key: string | number): void {
    for (const waiter of this.#waiters)
      if (waiter.key === key) waiter.resolve();
  }

  /** Resolves the waiters whose rows have arrived, and suspends or restarts the timeouts according to `status`. */
  wake(status: LiveStatus): void {
    for (const waiter of this.#waiters) if (waiter.isDone()) waiter.resolve();
    const isBehind = status !== "live" && status !== "failed";
    if (isBehind === this.#isBehind) return;
    this.#isBehind = isBehind;
    for (const waiter of this.#waiters) this.#resetTimeout(waiter);
  }

  /** Forgets all rows and resolves all waiters. */
  clear(): void {
    this.#rows.clear();
    for (const waiter of this.#waiters) waiter.resolve();
  }

  #wait(
    key: string | number,
    stored: Promise<unknown>,
    isDone: () => boolean,
  ): Promise<void> {
    if (isDone()) return Promise.resolve();
    return new Promise((done) => {
      const waiter: Waiter = {
        key,
        isStored: false,
        timer: undefined,
        isDone,
        resolve: () => {
          clearTimeout(waiter.timer);
          this.#waiters.delete(waiter);
          done();
        },
      };
      this.#waiters.add(waiter);
      stored.then(() => {
        waiter.isStored = true;
        this.#resetTimeout(waiter);
      }, waiter.resolve);
    });
  }

  #resetTimeout(waiter: Waiter): void {
    clearTimeout(waiter.timer);
    if (waiter.isStored && !this.#isBehind && this.#waiters.has(waiter))
      waiter.timer = setTimeout(waiter.resolve, ARRIVAL_MAX_MS);
  }
}

/** Returns the row's sequence number, which is always below 2^53. */
function seqOf(row: Row): number {
  return Number(row._seq);
}
