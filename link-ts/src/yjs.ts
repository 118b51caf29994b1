// The `kalam-link/yjs` entry point: keeps a Yjs document in a table, and shares cursors through a presence table.
import type { KalamClient, KalamError, LiveQuery, Presence } from "kalam-link";
import {
  Awareness,
  applyAwarenessUpdate,
  encodeAwarenessUpdate,
  removeAwarenessStates,
} from "y-protocols/awareness";
import * as Y from "yjs";
import { checkTableName } from "./build-statements.js";
import { guarded } from "./errors.js";
import type { OfflineClient, Outbox } from "./offline/types.js";
import { isPending } from "./pending-rows.js";

/** The time for which local updates are collected into one row. */
const MERGE_MS = 100;

/** The number of rows that one statement deletes. The server limits the parameters of a request. */
const DELETED_MAX = 10_000;

/** The number of rows with which an automatic compaction tests whether it can delete. Their order is random. */
const SAMPLED_ROWS = 50;

/** The number of updates that are merged in one step. `Y.mergeUpdates` takes quadratic time. */
const MERGED_MAX = 16;

/**
 * Options for a {@link YjsProvider}.
 *
 * @example
 * ```ts
 * const options: YjsOptions = { table: "editor.updates", docId: "readme", presenceTable: "editor.cursors" };
 * ```
 */
export interface YjsOptions {
  /** A table with the columns `(doc TEXT, id UUID, data BYTES, PRIMARY KEY (doc, id))`. */
  table: string;
  docId: string;
  /** A STREAM table with `ON_DISCONNECT='DELETE'` and the columns `(doc TEXT, client BIGINT, state BYTES, PRIMARY KEY (doc, client))`. */
  presenceTable?: string;
  /**
   * The number of rows above which the provider compacts the document, if its user may delete them. Defaults to 500.
   * `Infinity` keeps each update's row, for example as a history.
   */
  compactRows?: number;
}

/** A row with an update of the document. */
interface UpdateRow {
  doc: string;
  id: string;
  data: Uint8Array;
}

/**
 * A Yjs provider. With a client from `kalam-link/offline`, edits survive reloads while offline. That client's `keys` must
 * have the table. The document is a stored result of that client, whose errors reach the provider's `onError`. An update
 * that exceeds the outbox's size limit is retried from memory, so it does not survive a reload.
 *
 * The provider merges the local updates of each 100 ms into one row, and sends them early when the page unloads. Without
 * an offline client, it retries from memory, so the browser asks the user before they leave a page with unsaved updates.
 *
 * A read-only viewer keeps receiving updates. If it has content that the table lacks, `onError` receives
 * `PERMISSION_DENIED`.
 *
 * @example
 * ```ts
 * import * as Y from "yjs";
 *
 * const provider = new YjsProvider(client, new Y.Doc(), { table: "editor.updates", docId: "readme" });
 * await provider.synced;
 * ```
 */
export class YjsProvider {
  readonly doc: Y.Doc;
  readonly awareness: Awareness;
  /** Resolves when the document has all updates that the server had. */
  readonly synced: Promise<void>;
  readonly #client: KalamClient & Partial<Pick<OfflineClient, "outbox">>;
  readonly #table: string;
  readonly #docId: string;
  readonly #updates: LiveQuery<UpdateRow>;
  /** Keeps the document of one user from being merged with the rows of the next. */
  readonly #checkUser: () => void;
  readonly #listeners = new Set<(error: KalamError) => void>();
  readonly #stop = new AbortController();
  #presence: Presence | undefined;
  /** The updates for the next row. Without `#timer`, it has content that the server may already have. */
  #unsent: Uint8Array[] = [];
  /** The updates that are being retried from memory. */
  readonly #inFlight = new Set<Uint8Array>();
  /** Whether the document has been compared with the server's rows since the last connection. */
  #isCompared = false;
  /** Whether the document's current transactions have started with an update from elsewhere. */
  #isReacting = false;
  /** The number of rows up to which no further compaction starts. */
  #compactAt = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    client: KalamClient,
    doc: Y.Doc,
    { table, docId, presenceTable, compactRows = 500 }: YjsOptions,
  ) {
    this.doc = doc;
    this.awareness = new Awareness(doc);
    this.#client = client;
    this.#table = checkTableName(table);
    this.#docId = docId;
    this.#checkUser = client.newUserCheck();
    const { signal } = this.#stop;
    const optimistic = {
      table,
      map: (row: UpdateRow) => (row.doc === docId ? row : undefined),
    };
    this.#updates = client.live<UpdateRow>(
      `SELECT doc, id, data FROM ${table} WHERE doc = $1`,
      [docId],
      {
        signal,
        ...(this.#client.outbox && { optimistic }),
      },
    );
    this.#updates.onEdits((edits, status) => {
      try {
        if (status === "live" || edits.length > 0) this.#checkUser();
      } catch (error) {
        return this.#fail(error as KalamError);
      }
      const rows = edits.flatMap((edit) =>
        edit.kind === "reset"
          ? edit.rows
          : edit.kind === "remove"
            ? []
            : edit.row,
      );
      this.#isCompared &&= status === "live";
      applyAll(
        doc,
        rows.map(({ data }) => data),
        this,
      );
      if (status === "live") this.#maintain(compactRows);
      if (this.#updates.error) this.#report(this.#updates.error);
    });
    this.synced = this.#updates.ready().then(() => {});
    this.synced.catch(() => {});
    if (doc.store.clients.size > 0)
      this.#unsent.push(Y.encodeStateAsUpdate(doc));
    doc.on("update", this.#collect);
    doc.on("afterAllTransactions", this.#endReaction);
    const { outbox } = this.#client;
    const save = (event: Event) => {
      if (this.#timer || outbox) this.#send();
      // Leaving the page would cancel these writes, so the browser must ask the user.
      if (event.type === "beforeunload" && this.#inFlight.size > 0)
        event.preventDefault();
    };
    for (const type of ["visibilitychange", "beforeunload", "pagehide"])
      globalThis.addEventListener?.(type, save, { signal });
    if (outbox) this.#watchOfflineClient(outbox);
    if (presenceTable) this.#shareAwareness(checkTableName(presenceTable));
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "YjsProvider";
  }

  /**
   * Calls `listener` with each error. A rejected update stops the provider. Without a listener, an error is an uncaught
   * exception. Returns a function that removes the listener.
   */
  onError(listener: (error: KalamError) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Replaces the committed updates that this provider has received with one row. It needs the server and permission to
   * delete rows. It is safe during other users' edits and compactions.
   */
  async compact(): Promise<void> {
    const rows = (await this.#updates.ready()).filter((row) => !isPending(row));
    if (rows.length < 2) return;
    const merged = new Y.Doc({ gc: this.doc.gc });
    Y.applyUpdate(merged, merge(rows.map(({ data }) => data)));
    const ids = rows.map(({ id }) => id);
    const remove = () =>
      [this.#delete, [this.#docId, ids.splice(0, DELETED_MAX)]] as const;
    await this.#client.transaction([
      remove(),
      [this.#insert, [this.#docId, newUuid(), Y.encodeStateAsUpdate(merged)]],
    ]);
    // The new row has their updates too, so these are only redundant.
    while (ids.length > 0) await this.#client.query(...remove());
  }

  /** Sends the last updates, and stops. The document stays usable. */
  destroy(): void {
    this.#send();
    this.doc.off("update", this.#collect);
    this.doc.off("afterAllTransactions", this.#endReaction);
    this.#stop.abort();
    this.#presence?.close();
    this.awareness.destroy();
  }

  get #insert(): string {
    return `INSERT INTO ${this.#table} (doc, id, data) VALUES ($1, $2, $3)`;
  }

  get #delete(): string {
    return `DELETE FROM ${this.#table} WHERE doc = $1 AND id = ANY($2)`;
  }

  readonly #collect = (
    update: Uint8Array,
    origin: unknown,
    _: unknown,
    { local }: Y.Transaction,
  ): void => {
    this.#isReacting ||= !local;
    if (origin === this) return;
    // Yjs deletes redundant format marks after a remote update, even in the document of a viewer.
    if (local && this.#isReacting && !hasInsertions(update)) {
      if (this.#isCompared) this.#repair(update);
      return;
    }
    this.#unsent.push(update);
    // Content from another source, such as y-indexeddb, waits for the comparison.
    if (local || this.#updates.status !== "loading")
      this.#timer ??= setTimeout(this.#send, MERGE_MS);
  };

  readonly #endReaction = (): void => {
    this.#isReacting = false;
  };

  /** Sends what the server lacks, once per connection, and compacts many rows. Both wait until the rows are the server's. */
  #maintain(compactRows: number): void {
    const { rows } = this.#updates;
    if (rows.length <= compactRows) this.#compactAt = 0;
    if (rows.some(isPending)) return;
    if (!this.#isCompared) {
      this.#isCompared = true;
      if (!this.#timer) this.#unsent = [];
      const stored = new Y.Doc();
      applyAll(stored, [
        ...rows.map(({ data }) => data),
        ...this.#unsent,
        ...this.#inFlight,
      ]);
      // Unlike the difference of the state vectors, the resulting update has only the deletions that are new.
      stored.on("update", this.#repair);
      Y.applyUpdate(
        stored,
        Y.encodeStateAsUpdate(this.doc, Y.encodeStateVector(stored)),
      );
    }
    if (rows.length <= Math.max(compactRows, this.#compactAt)) return;
    // A failure, as that of a viewer, loses nothing. The next attempt waits for twice as many rows.
    this.#compactAt = 2 * rows.length;
    const ids = rows.slice(0, SAMPLED_ROWS).map(({ id }) => id);
    // If the user cannot delete the rows, or another user has just done so, a compaction would only add a copy.
    this.#client
      .query(`BEGIN; ${this.#delete}; ROLLBACK`, [this.#docId, ids])
      .then(({ results }) =>
        results[1]?.row_count === ids.length ? this.compact() : undefined,
      )
      .catch(() => {});
  }

  /** Sends an update that is not an edit of this user. It needs no outbox, because the next comparison would find it again. */
  readonly #repair = (update: Uint8Array): void => {
    this.#write(update).catch((error: KalamError) => {
      if (error.code !== "PERMISSION_DENIED") this.#fail(error);
      else if (hasInsertions(update)) this.#report(error);
    });
  };

  #write(update: Uint8Array): Promise<unknown> {
    this.#inFlight.add(update);
    return this.#client
      .writeWithRetry(
        this.#insert,
        [this.#docId, newUuid(), update],
        this.#checkUser,
      )
      .finally(() => this.#inFlight.delete(update));
  }

  readonly #send = (): void => {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#unsent.length === 0) return;
    const row = {
      doc: this.#docId,
      id: newUuid(),
      data: merge(this.#unsent.splice(0)),
    };
    const params = Object.values(row);
    const patches = [
      { table: this.#table, op: "insert", key: row, values: row } as const,
    ];
    const { outbox } = this.#client;
    const send = () => this.#write(row.data);
    const options = { patches, isIdempotent: true };
    const written = outbox
      ? outbox
          .transaction(
            [[`${this.#insert} ON CONFLICT DO NOTHING`, params]],
            options,
          )
          .catch((error: KalamError) => {
            if (error.code !== "STATEMENT_TOO_LARGE") throw error;
            // Yjs accepts updates in any order, so this one can bypass the outbox.
            return send();
          })
      : send();
    written.catch((error: KalamError) => this.#fail(error));
  };

  /**
   * Reports a document that is too large for the device, and stops when an update is rejected. That update can come from another
   * tab or page load, whose pending updates the document has.
   */
  #watchOfflineClient(outbox: Outbox): void {
    const known = new Set(outbox.rejected.map(({ id }) => id));
    const remove = outbox.onChange(() => {
      const rejected = outbox.rejected.find(
        ({ id, sql, params }) =>
          !known.has(id) &&
          sql.includes(this.#insert) &&
          params[0] === this.#docId,
      );
      if (rejected) this.#fail(rejected.error);
    });
    const removeOther = this.#client.onError((error) => {
      if (error.subject === this.#updates.id) this.#report(error);
    });
    for (const one of [remove, removeOther])
      this.#stop.signal.addEventListener("abort", one);
  }

  /** Stops after an update was lost, because later updates depend on it. */
  #fail(error: KalamError): void {
    this.#unsent = [];
    this.destroy();
    this.#report(error);
  }

  #shareAwareness(table: string): void {
    const { awareness } = this;
    const { clientID } = this.doc;
    const own = () => ({
      doc: this.#docId,
      client: clientID,
      state: encodeAwarenessUpdate(awareness, [clientID]),
    });
    const presence = this.#client.presence(table, own(), {
      onError: (error) => this.#report(error),
    });
    this.#presence = presence;
    awareness.on(
      "update",
      ({ added, updated, removed }: Record<string, number[]>) => {
        if ([added, updated, removed].flat().includes(clientID))
          presence.set(own());
      },
    );
    const sql = `SELECT client, state FROM ${table} WHERE doc = $1 AND client <> $2`;
    const others = this.#client.live<{ client: unknown; state: Uint8Array }>(
      sql,
      [this.#docId, clientID],
      {
        signal: this.#stop.signal,
      },
    );
    others.onRows((all, status) => {
      const rows = status === "live" ? all : [];
      const present = new Set([
        clientID,
        ...rows.map(({ client }) => Number(client)),
      ]);
      const gone = [...awareness.meta.keys()].filter(
        (client) => !present.has(client),
      );
      removeAwarenessStates(awareness, gone, this);
      // A client that returns has the same clock, which would be ignored.
      for (const client of gone) awareness.meta.delete(client);
      for (const { state } of rows)
        guarded(() => applyAwarenessUpdate(awareness, state, this));
      if (others.error) this.#report(others.error);
    });
  }

  #report(error: KalamError): void {
    if (this.#listeners.size === 0)
      guarded(() => {
        throw error;
      });
    for (const listener of this.#listeners) guarded(() => listener(error));
  }
}

/** Applies updates that are in any order. One by one, each would wait for its predecessors, which takes quadratic time. */
function applyAll(doc: Y.Doc, updates: Uint8Array[], origin?: unknown): void {
  let all = updates;
  try {
    all = [merge(updates)];
  } catch {
    // One malformed row must not keep the others from being applied.
  }
  for (const update of all) guarded(() => Y.applyUpdate(doc, update, origin));
}

function merge(updates: Uint8Array[]): Uint8Array {
  const half = updates.length >> 1;
  return Y.mergeUpdates(
    updates.length > MERGED_MAX
      ? [merge(updates.slice(0, half)), merge(updates.slice(half))]
      : updates,
  );
}

/** An update starts with the number of clients whose insertions it has. */
function hasInsertions(update: Uint8Array): boolean {
  return update[0] !== 0;
}

/** Returns a random UUID. `crypto.randomUUID` would require a secure context. */
function newUuid(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  const digits = Array.from(bytes, (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
