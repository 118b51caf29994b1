// The live query: applies the core's edits to an array of rows and notifies listeners.
import type { Edit, SubscriptionCoreEvent } from "./core.js";
import { guarded, KalamError, unlessAborted } from "./errors.js";
import type { Field, LiveStatus, Row } from "./types.js";
import {
  type Column,
  exactEvent,
  RowReader,
  type ValueOptions,
} from "./values.js";

/**
 * A listener for {@link LiveQuery.onRows}.
 *
 * @example
 * ```ts
 * const count: RowsListener<Message> = (rows, status) => console.log(status, rows.length);
 * client.live<Message>("SELECT * FROM chat.messages").onRows(count);
 * ```
 */
export type RowsListener<T> = (rows: readonly T[], status: LiveStatus) => void;

/**
 * One edit to the rows of a live query. Apply edits in order: each index assumes that the earlier edits were applied.
 *
 * @example
 * ```ts
 * function apply(rows: Message[], edit: LiveEdit<Message>): void {
 *   if (edit.kind === "reset") rows.splice(0, rows.length, ...edit.rows);
 *   else if (edit.kind === "insert") rows.splice(edit.index, 0, edit.row);
 *   else if (edit.kind === "replace") rows[edit.index] = edit.row;
 *   else rows.splice(edit.index, 1);
 * }
 * ```
 */
export type LiveEdit<T> =
  | { kind: "reset"; rows: readonly T[] }
  | { kind: "insert"; index: number; row: T }
  | { kind: "replace"; index: number; row: T; old: T }
  | { kind: "remove"; index: number; old: T };

/**
 * A listener for {@link LiveQuery.onEdits}.
 *
 * @example
 * ```ts
 * const log: EditsListener<Message> = (edits) => console.log(edits.map(({ kind }) => kind));
 * client.live<Message>("SELECT * FROM chat.messages").onEdits(log);
 * ```
 */
export type EditsListener<T> = (
  edits: readonly LiveEdit<T>[],
  status: LiveStatus,
) => void;

/** The parts of the client that a live query uses. */
export interface LiveOwner {
  close(id: string): void;
  values: ValueOptions;
  /** Converts a row that has patches, in an offline client. */
  convertPatched: ((row: Row, columns: readonly Column[]) => Row) | undefined;
}

/**
 * The result of a query, kept up to date until it is closed. Created by {@link KalamClient.live}.
 *
 * @example
 * ```ts
 * await using messages = client.live<Message>("SELECT * FROM chat.messages ORDER BY id");
 * for await (const rows of messages) console.log(rows.length, messages.status);
 * ```
 */
export class LiveQuery<T = Row> implements AsyncIterable<readonly T[]> {
  /** The subscription id, which is unique within the client. */
  readonly id: string;
  /** The SQL text of the query. */
  readonly sql: string;
  readonly #owner: LiveOwner;
  readonly #listeners = new Set<RowsListener<T>>();
  readonly #editListeners = new Set<EditsListener<T>>();
  /** The edits that `onEdits` listeners have not received yet. */
  #edits: LiveEdit<T>[] = [];
  #reader: RowReader | undefined;
  /** The columns of `schema`, and those that rows have without being selected. */
  #columns: readonly Column[] = [];
  #rows: T[] = [];
  /** A copy of each updated row for its next patch, because the application may assign to the row itself. */
  readonly #originals = new WeakMap<Row, Row>();
  #schema: readonly Field[] = [];
  /** The cached array that `rows` returns. Every edit invalidates it. */
  #snapshot: readonly T[] | undefined;
  /** The status that the core reported last. */
  #status: LiveStatus = "loading";
  #error: KalamError | undefined;
  /** The error of a query that waits for a schema change. Unlike `#error`, it outlasts a reconnect. */
  #suspension: KalamError | undefined;
  #isClosed = false;
  /** A counter that increases with every change, so that iterators can detect new rows. */
  #version = 0;
  #wakers: (() => void)[] = [];
  #isNotifyScheduled = false;

  /** @internal */
  constructor(id: string, sql: string, owner: LiveOwner) {
    this.id = id;
    this.sql = sql;
    this.#owner = owner;
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "LiveQuery";
  }

  /** The current rows, sorted by ORDER BY or else by primary key. Every change creates a new array. */
  get rows(): readonly T[] {
    this.#snapshot ??= this.#rows.slice();
    return this.#snapshot;
  }

  /** The current status. While it is `catching_up` or `offline`, the rows are complete but may be out of date. */
  get status(): LiveStatus {
    return this.error ? "failed" : this.#status;
  }

  /** The selected columns. Empty until the server has accepted the query. */
  get schema(): readonly Field[] {
    return this.#schema;
  }

  /** The error, if the status is `failed`. */
  get error(): KalamError | undefined {
    return this.#error ?? this.#suspension;
  }

  /** Whether the query was closed by `close()`, by its abort signal or by the client. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /**
   * Calls `listener` after each change, and immediately if rows have already arrived. A commit is never split across
   * calls.
   *
   * @returns A function that removes the listener.
   */
  onRows(listener: RowsListener<T>): () => void {
    this.#listeners.add(listener);
    if (this.#version > 0) listener(this.rows, this.status);
    return () => {
      this.#listeners.delete(listener);
    };
  }

  /**
   * Calls `listener` with the edits of each change. Use it to maintain your own copy of the rows, such as a DOM list or
   * a store. If rows have already arrived, the first call is a `reset` with the current rows. A commit that replaces or
   * deletes more than 1 MiB of rows can also arrive as a `reset`.
   *
   * @returns A function that removes the listener.
   *
   * @example
   * ```ts
   * const messages = client.live<Message>("SELECT * FROM chat.messages");
   * messages.onEdits((edits) => {
   *   for (const edit of edits) if (edit.kind === "insert") console.log("new", edit.row.body);
   * });
   * ```
   */
  onEdits(listener: EditsListener<T>): () => void {
    // Deliver pending edits to the existing listeners first, because the new listener's `reset` includes them.
    this.#flush();
    this.#editListeners.add(listener);
    if (this.#version > 0)
      listener([{ kind: "reset", rows: this.rows }], this.status);
    return () => {
      this.#editListeners.delete(listener);
    };
  }

  /** Resolves to the rows once the status is `live`. Rejects if the query fails or is closed first. */
  async ready(signal?: AbortSignal): Promise<readonly T[]> {
    while (this.status !== "live") {
      if (this.error) throw this.error;
      if (this.#isClosed) throw closed();
      await this.#changed(signal);
    }
    return this.rows;
  }

  /** Closes the query. `rows` keeps its last value. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    // A listener may be closing the query, and the remaining listeners must not be called after that.
    this.#listeners.clear();
    this.#editListeners.clear();
    this.#owner.close(this.id);
    this.#wake();
  }

  /** Closes the query at the end of an `await using` block. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.close();
  }

  /**
   * Yields the rows after the initial snapshot and after each change. A slow consumer skips intermediate states. The loop
   * throws if the query fails. Leaving the loop closes the query.
   */
  async *[Symbol.asyncIterator](): AsyncIterator<readonly T[], void, void> {
    let seen = 0;
    try {
      while (!this.#isClosed) {
        if (this.error) throw this.error;
        if (seen === this.#version || this.#status === "loading") {
          await this.#changed();
          continue;
        }
        seen = this.#version;
        yield this.rows;
      }
    } finally {
      this.close();
    }
  }

  /** @internal A caller that has only awaited `ready()` gets the first error as a rejection, and may never close the query. */
  get waitsForSchema(): boolean {
    return (
      this.#reader !== undefined ||
      this.#listeners.size + this.#editListeners.size > 0
    );
  }

  /** @internal Applies an event from the core. */
  handleEvent(parsed: SubscriptionCoreEvent, json: string): void {
    const event = exactEvent(parsed, json, this.#reader);
    switch (event.type) {
      case "subscription_ack":
        this.#schema = event.schema;
        this.#columns = [...event.schema, ...event.others];
        this.#reader = new RowReader(this.#columns, this.#owner.values);
        return;
      case "rows":
        if (event.reset) this.#reset(event.reset);
        for (const edit of event.edits ?? []) this.#edit(edit);
        this.#status = event.status;
        if (event.status !== "failed") this.#suspension = undefined;
        break;
      case "suspended":
        // A `rows` event follows, which removes the rows.
        this.#suspension = new KalamError(event);
        return;
      case "ended":
        this.#error = new KalamError(event);
        // The rows would look current although they never change again.
        this.#reset([]);
        break;
      default:
        return;
    }
    this.#snapshot = undefined;
    this.#version += 1;
    this.#notify();
  }

  /** @internal Sets the error that made the client give up, or clears it after a reconnect. */
  setFailure(error: KalamError | undefined): void {
    if (this.#error === error) return;
    this.#error = error;
    this.#version += 1;
    this.#notify();
  }

  #reset(rows: Row[]): void {
    this.#rows = rows.map((row) => this.#convert(row));
    if (this.#editListeners.size > 0)
      this.#edits = [{ kind: "reset", rows: this.#rows.slice() }];
  }

  #edit(edit: Edit): void {
    const step = this.#apply(edit);
    if (this.#editListeners.size > 0) this.#edits.push(step);
  }

  #apply([kind, index, given, suffixes]: Edit): LiveEdit<T> {
    const rows = this.#rows;
    const old = rows[index] as T;
    if (given === undefined) {
      rows.splice(index, 1);
      return { kind: "remove", index, old };
    }
    let row = this.#convert(given);
    if (suffixes) {
      // React detects a change by the identity of the object.
      const patched: Row = {
        ...this.#originals.get(old as Row),
        ...(row as Row),
      };
      for (const [name, suffix] of Object.entries(suffixes))
        patched[name] = (patched[name] as string) + suffix;
      row = patched as T;
    }
    if (kind !== 1) {
      this.#originals.set(row as Row, { ...(row as Row) });
      rows[index] = row;
      return { kind: "replace", index, row, old };
    }
    if (index === rows.length) rows.push(row);
    else rows.splice(index, 0, row);
    return { kind: "insert", index, row };
  }

  #convert(row: Row): T {
    const { convertPatched } = this.#owner;
    if (convertPatched && row["\0"])
      return convertPatched(row, this.#columns) as T;
    return this.#reader ? this.#reader.convert<T>(row) : (row as T);
  }

  /** Notifies listeners in a microtask, once for all changes made until then. */
  #notify(): void {
    if (this.#isNotifyScheduled) return;
    this.#isNotifyScheduled = true;
    queueMicrotask(() => {
      this.#isNotifyScheduled = false;
      if (!this.#isClosed) {
        this.#flush();
        for (const listener of this.#listeners)
          guarded(() => listener(this.rows, this.status));
      }
      this.#wake();
    });
  }

  #flush(): void {
    const edits = this.#edits;
    this.#edits = [];
    for (const listener of this.#editListeners)
      guarded(() => listener(edits, this.status));
  }

  #wake(): void {
    for (const wake of this.#wakers.splice(0)) wake();
  }

  #changed(signal?: AbortSignal): Promise<void> {
    const changed = new Promise<void>((resolve) => this.#wakers.push(resolve));
    return unlessAborted(changed, signal);
  }
}

export function closed(): KalamError {
  return new KalamError({
    code: "DISCONNECTED",
    message: "the live query was closed",
  });
}
