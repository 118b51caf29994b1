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
}

/** A row with an update of the document. */
interface UpdateRow {
  doc: string;
  id: string;
  data: Uint8Array;
}

/**
 * A Yjs provider. With a client from `kalam-link/offline`, edits survive reloads while offline. That client's `keys` must
 * have the table.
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
  readonly #listeners = new Set<(error: KalamError) => void>();
  readonly #stop = new AbortController();
  #presence: Presence | undefined;
  #unsent: Uint8Array[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    client: KalamClient,
    doc: Y.Doc,
    { table, docId, presenceTable }: YjsOptions,
  ) {
    this.doc = doc;
    this.awareness = new Awareness(doc);
    this.#client = client;
    this.#table = checkTableName(table);
    this.#docId = docId;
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
    this.#updates.onEdits((edits) => {
      const rows = edits.flatMap((edit) =>
        edit.kind === "reset"
          ? edit.rows
          : edit.kind === "remove"
            ? []
            : edit.row,
      );
      // One malformed row must not keep the others from being applied.
      doc.transact(() => {
        for (const { data } of rows)
          guarded(() => Y.applyUpdate(doc, data, this));
      }, this);
      if (this.#updates.error) this.#report(this.#updates.error);
    });
    this.synced = this.#updates.ready().then(() => {});
    this.synced.catch(() => {});
    if (doc.store.clients.size > 0)
      this.#collect(Y.encodeStateAsUpdate(doc), undefined);
    doc.on("update", this.#collect);
    globalThis.addEventListener?.("visibilitychange", this.#send, { signal });
    if (this.#client.outbox) this.#watchRejections(this.#client.outbox);
    if (presenceTable) this.#shareAwareness(checkTableName(presenceTable));
  }

  /** Calls `listener` with each error. A rejected update stops the provider. Returns a function that removes the listener. */
  onError(listener: (error: KalamError) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Replaces the committed updates that this provider has received with one row. It needs the server. */
  async compact(): Promise<void> {
    const rows = (await this.#updates.ready()).filter((row) => !isPending(row));
    if (rows.length < 2) return;
    const merged = new Y.Doc({ gc: this.doc.gc });
    merged.transact(() => {
      for (const { data } of rows) Y.applyUpdate(merged, data);
    });
    const ids = rows.map(({ id }) => id);
    const remove = () =>
      [
        `DELETE FROM ${this.#table} WHERE doc = $1 AND id = ANY($2)`,
        [this.#docId, ids.splice(0, DELETED_MAX)],
      ] as const;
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
    this.#stop.abort();
    this.#presence?.close();
    this.awareness.destroy();
  }

  get #insert(): string {
    return `INSERT INTO ${this.#table} (doc, id, data) VALUES ($1, $2, $3)`;
  }

  readonly #collect = (update: Uint8Array, origin: unknown): void => {
    if (origin === this) return;
    this.#unsent.push(update);
    this.#timer ??= setTimeout(this.#send, MERGE_MS);
  };

  readonly #send = (): void => {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (this.#unsent.length === 0) return;
    const row = {
      doc: this.#docId,
      id: newUuid(),
      data: Y.mergeUpdates(this.#unsent.splice(0)),
    };
    const params = Object.values(row);
    const patches = [
      { table: this.#table, op: "insert", key: row, values: row } as const,
    ];
    const { outbox } = this.#client;
    const send = () => this.#client.writeWithRetry(this.#insert, params);
    const written = outbox
      ? outbox
          .transaction([[this.#insert, params]], { patches })
          .catch((error: KalamError) => {
            if (error.code !== "STATEMENT_TOO_LARGE") throw error;
            // Yjs accepts updates in any order, so this one can bypass the outbox.
            return send();
          })
      : send();
    written.catch((error: KalamError) => this.#fail(error));
  };

  /** Stops when an update is rejected. It can come from another tab or page load, whose pending updates the document has. */
  #watchRejections(outbox: Outbox): void {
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
    this.#stop.signal.addEventListener("abort", remove);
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

/** Returns a random UUID. `crypto.randomUUID` would require a secure context. */
function newUuid(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  const digits = Array.from(bytes, (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");
  return digits.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}
