// The application's view of the outbox: encodes writes for the core, and keeps the lists that its events describe.
import type { Link } from "../../wasm/offline/kalam_link_wasm.js";
import {
  callRoutine,
  deleteFrom,
  insertInto,
  invalid,
  parseTableName,
  type Statement,
  updateSet,
} from "../build-statements.js";
import { guarded, type KalamError, unlessAborted } from "../errors.js";
import { checkEnvelope, toError } from "../http.js";
import { answerOf, insideTransaction } from "../query-answer.js";
import { newRequestId } from "../request-id.js";
import { requestBody } from "../run-query.js";
import { isRounded, parseExactly } from "../timestamps.js";
import { inTransaction, paramsOf, withoutBegin } from "../transaction.js";
import type { QueryAnswer, Row, TransactionStatement } from "../types.js";
import {
  toCheckedParams,
  type ValueOptions,
  withJsonCasts,
} from "../values.js";
import { localItems, storageName, takeLocalItems } from "./device-data.js";
import type { ErrorJson, WriteEvent } from "./events.js";
import { decodeValues, encodeValues, encodeWritten } from "./patch-values.js";
import type {
  OfflineOptions,
  Outbox,
  OutboxWrite,
  Patch,
  RejectedWrite,
  StoredWrite,
} from "./types.js";

/** Runs a call of the outbox into the core. */
export type OutboxCore = (call: (link: Link) => void) => void;

/** A promise with its settling functions. */
export class Deferred<T> {
  resolve!: (value: T) => void;
  reject!: (error: unknown) => void;
  readonly promise = new Promise<T>((resolve, reject) => {
    this.resolve = resolve;
    this.reject = reject;
  });

  constructor() {
    // Nobody has to wait for it.
    this.promise.catch(() => {});
  }
}

/** A write without an outcome. `outcome` resolves to the JSON text of its results. */
interface Progress {
  stored: Deferred<void>;
  outcome: Deferred<string>;
}

/** A write in the form in which the core stores it. */
interface WriteJson {
  id: string;
  at: number;
  request: { sql: string; params?: unknown[] };
  patches: Required<Patch>[];
  error?: ErrorJson;
}

/** Returns a table's name with its namespace, as the server stores them. */
export function fullName(table: string, namespace: string | undefined): string {
  return parseTableName(table, namespace).join(".");
}

export class StoredOutbox implements Outbox {
  readonly #core: OutboxCore;
  readonly #values: ValueOptions;
  readonly #namespace: string | undefined;
  /** The prefix of the writes in `localStorage`. A custom storage may be encrypted, so it has none. */
  readonly #journal: string | undefined;
  readonly #keys: Map<string, readonly string[]>;
  readonly #progress = new Map<string, Progress>();
  readonly #pending = new Map<string, StoredWrite>();
  readonly #rejected = new Map<string, RejectedWrite>();
  readonly #listeners = new Set<() => void>();
  /** The arrays that the getters return, until the next change. */
  #lists: { pending?: StoredWrite[]; rejected?: RejectedWrite[] } = {};
  #error: KalamError | undefined;
  #closed: KalamError | undefined;
  #isNotifyScheduled = false;
  #isPersistenceRequested = false;

  constructor(
    core: OutboxCore,
    { keys = {}, namespace, name, user, storage }: OfflineOptions,
    values: ValueOptions,
  ) {
    this.#core = core;
    this.#values = values;
    this.#namespace = namespace;
    this.#journal = storage ? undefined : storageName(name, user);
    // A generated name is exact, although it has no quotes.
    const exact = (table: string) =>
      table.includes(".") ? table : fullName(table, namespace);
    this.#keys = new Map(
      Object.entries(keys).map(([table, key]) => [exact(table), key]),
    );
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "Outbox";
  }

  async insert(
    table: string,
    rows: object | readonly object[],
  ): Promise<OutboxWrite> {
    const all = [rows].flat() as Row[];
    const patches = all.map((row) =>
      this.#encode({ table, op: "insert", key: row, values: row }),
    );
    return this.#add(insertInto(table, all), patches);
  }

  async update(table: string, key: object, set: object): Promise<OutboxWrite> {
    const patch = this.#encode({
      table,
      op: "update",
      key: key as Row,
      values: set as Row,
    });
    return this.#add(
      updateSet(table, this.#keyOf(table, key as Row), set as Row),
      [patch],
      ',"needs_row":true',
    );
  }

  async delete(table: string, key: object): Promise<OutboxWrite> {
    const patch = this.#encode({ table, op: "delete", key: key as Row });
    return this.#add(deleteFrom(table, this.#keyOf(table, key as Row)), [
      patch,
    ]);
  }

  async call(
    routine: string,
    args?: object,
    { patches = [] }: { patches?: readonly Patch[] } = {},
  ): Promise<OutboxWrite> {
    const encoded = patches.map((patch) => this.#encode(patch));
    return this.#add(callRoutine(routine, args), encoded);
  }

  async transaction(
    statements: readonly TransactionStatement[],
    {
      patches = [],
      isIdempotent = false,
    }: { patches?: readonly Patch[]; isIdempotent?: boolean } = {},
  ): Promise<OutboxWrite> {
    const { sql, hasExecute } = inTransaction(statements);
    if (statements.length === 0 || hasExecute)
      throw invalid(
        "a transaction of the outbox needs statements, and cannot impersonate",
      );
    const encoded = patches.map((patch) => this.#encode(patch));
    const { id, committed } = await this.#add(
      { sql, params: paramsOf(statements) },
      encoded,
      "",
      isIdempotent,
    );
    return {
      id,
      committed: () =>
        committed().then(insideTransaction, (error) => {
          throw withoutBegin(error, statements.length);
        }),
    };
  }

  get pending(): readonly StoredWrite[] {
    this.#lists.pending ??= [...this.#pending.values()];
    return this.#lists.pending;
  }

  get rejected(): readonly RejectedWrite[] {
    this.#lists.rejected ??= [...this.#rejected.values()];
    return this.#lists.rejected;
  }

  get error(): KalamError | undefined {
    return this.#closed ?? this.#error;
  }

  readonly onChange = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  };

  dismiss(id: string): void {
    this.#core((link) => link.dismiss(id));
  }

  cancel(id: string): void {
    this.#core((link) => link.cancel(id));
  }

  async retry(id: string): Promise<OutboxWrite> {
    const pending = this.#pending.get(id);
    const sql = (pending ?? this.#rejected.get(id))?.sql;
    const write = await (pending
      ? this.#store((link) => link.retry(), id)
      : this.#store((link, newId) => link.resubmit(id, newId)));
    if (!sql?.startsWith("BEGIN")) return write;
    return {
      id: write.id,
      committed: () => write.committed().then(insideTransaction),
    };
  }

  async flush({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    const outcomes = [...this.#progress.values()].map(
      ({ outcome }) => outcome.promise,
    );
    await unlessAborted(Promise.allSettled(outcomes), signal);
    if (this.#closed) throw this.#closed;
  }

  /** Stores the idempotent writes that an unloaded page has left behind. */
  async recover(): Promise<void> {
    const writes = this.#journal ? takeLocalItems(this.#journal) : [];
    await Promise.all(writes.map((json) => this.#write(json, true)));
  }

  /** Applies an event from the core. */
  handleEvent({ kind, write: id, detail }: WriteEvent): void {
    const { stored, outcome } = this.#progressOf(id);
    if (kind === "pending") {
      this.#pending.set(id, this.#decode(detail));
      stored.resolve();
    } else {
      this.#progress.delete(id);
      if (this.#pending.delete(id)) delete this.#lists.pending;
      if (kind === "committed") outcome.resolve(detail);
      else {
        const json = JSON.parse(detail);
        const error = toError(kind === "rejected" ? json.error : json);
        if (kind === "rejected")
          this.#rejected.set(id, { ...this.#decode(detail), error });
        else this.#rejected.delete(id);
        stored.reject(error);
        outcome.reject(error);
      }
    }
    delete this.#lists[
      kind === "pending" || kind === "committed" ? "pending" : "rejected"
    ];
    this.#notify();
  }

  setError(error: KalamError | undefined): void {
    this.#error = error;
    this.#notify();
  }

  /** Fails the calls that wait, and all later ones. */
  close(error: KalamError): void {
    this.#closed = error;
    for (const { stored, outcome } of this.#progress.values()) {
      stored.reject(error);
      outcome.reject(error);
    }
    this.#notify();
  }

  async #add(
    { sql, params }: Statement,
    patches: Patch[],
    flags = "",
    isIdempotent = false,
  ): Promise<OutboxWrite> {
    const namespace = this.#namespace;
    const request = requestBody(
      withJsonCasts(sql, params),
      toCheckedParams(params, sql),
      namespace === undefined ? {} : { namespace },
    );
    const json = `{"request":${request},"patches":${JSON.stringify(patches)}${flags}}`;
    return this.#write(json, isIdempotent);
  }

  /**
   * Stores a write. A page can unload before IndexedDB has committed, so `localStorage`, which is synchronous, has a copy until
   * then. Both may end up with the write, so it must be idempotent.
   */
  async #write(json: string, isIdempotent: boolean): Promise<OutboxWrite> {
    const id = newRequestId();
    const items = isIdempotent && this.#journal ? localItems() : undefined;
    try {
      items?.setItem(this.#journal + id, json);
    } catch {
      // `localStorage` is full. The write is as safe as any other.
    }
    return this.#store((link) => link.write(id, json), id).finally(() =>
      items?.removeItem(this.#journal + id),
    );
  }

  /** Passes a write to the core, and waits until it is stored. */
  async #store(
    start: (link: Link, id: string) => void,
    id = newRequestId(),
  ): Promise<OutboxWrite> {
    if (this.#closed) throw this.#closed;
    const { stored, outcome } = this.#progressOf(id);
    this.#core((link) => start(link, id));
    await stored.promise;
    const committed = async (): Promise<QueryAnswer> => {
      const text = `{"results":${await outcome.promise}}`;
      return answerOf(
        checkEnvelope({ ...JSON.parse(text), took: 0, text }),
        this.#values,
      );
    };
    return { id, committed };
  }

  #progressOf(id: string): Progress {
    const progress = this.#progress.get(id) ?? {
      stored: new Deferred<void>(),
      outcome: new Deferred<string>(),
    };
    this.#progress.set(id, progress);
    return progress;
  }

  /** Returns the primary key columns of a row, in the order of `keys`. */
  #keyOf(table: string, row: Row): Row {
    const columns = this.#keys.get(fullName(table, this.#namespace));
    if (!columns?.length)
      throw invalid(`\`keys\` has no primary key for ${table}`);
    const missing = columns.find((name) => (row[name] ?? null) === null);
    if (missing)
      throw invalid(
        `the outbox needs the whole primary key of ${table}, but \`${missing}\` is missing`,
      );
    return Object.fromEntries(columns.map((name) => [name, row[name]]));
  }

  #encode({ table, op, key, values = {} }: Patch): Patch {
    if (!["insert", "update", "delete"].includes(op))
      throw invalid("`op` must be insert, update or delete");
    const own = this.#keyOf(table, key);
    const cells = encodeValues(own);
    // The core compares the key's fields with columns, so their types go with the values.
    const keyCells = Object.fromEntries(
      Object.keys(own).map((name) => [name, cells[name]]),
    );
    return {
      table: fullName(table, this.#namespace),
      op,
      key: keyCells,
      values: { ...cells, ...encodeWritten(values) },
    };
  }

  #decode(json: string): StoredWrite {
    const write: WriteJson = JSON.parse(json);
    const { id, at, patches } = write;
    const { request } = write.request.params?.some(isRounded)
      ? parseExactly<WriteJson>(json)
      : write;
    const decode = (cells: Row) => decodeValues(cells, [], this.#values);
    return {
      id,
      createdAt: new Date(at),
      sql: request.sql,
      params: request.params ?? [],
      patches: patches.map(({ table, op, key, values: cells }) => {
        const values = decode(cells);
        return {
          table,
          op,
          key: Object.fromEntries(
            Object.keys(key).map((name) => [name, values[name]]),
          ),
          values,
        };
      }),
    };
  }

  #notify(): void {
    if (this.#isNotifyScheduled) return;
    this.#isNotifyScheduled = true;
    queueMicrotask(() => {
      this.#isNotifyScheduled = false;
      this.#protectDelayedWrites();
      for (const listener of this.#listeners) guarded(listener);
    });
  }

  /** Asks the browser not to evict IndexedDB. Firefox asks the user, so this waits until a write is delayed. */
  #protectDelayedWrites(): void {
    const isDelayed = this.#error && this.#pending.size > 0;
    if (!isDelayed || !this.#journal || this.#isPersistenceRequested) return;
    this.#isPersistenceRequested = true;
    void globalThis.navigator?.storage?.persist?.();
  }
}
