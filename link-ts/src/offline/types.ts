// The public types of `kalam-link/offline`.
import type {
  CallParameters,
  CheckedStatements,
  ClientOptions,
  KalamClient,
  KalamError,
  QueryAnswer,
  RoutineName,
  Row,
  TableName,
  TableType,
  TransactionStatement,
} from "kalam-link";

/**
 * Options for {@link createOfflineClient}.
 *
 * @example
 * ```ts
 * const options: OfflineOptions = { url, name: "chat", user: "alice", keys: { "chat.messages": ["id"] } };
 * ```
 */
export interface OfflineOptions extends ClientOptions {
  /** The name of the web app. Each name and user has a separate storage. */
  name: string;
  /** The user who owns the storage. The client sends and receives nothing as another user. */
  user: string;
  /** The primary key columns of each table that the outbox writes. `kalam gen ts` generates them. */
  keys?: Readonly<Record<string, readonly string[]>>;
  /**
   * The limit on the size of the stored results, of which the oldest are evicted first. Defaults to 50 MB. A larger
   * result is not stored. If its query is opened without the server, `client.onError` receives `LOCAL_STORAGE`, with the
   * query's `id` as `subject`.
   */
  cacheBytes?: number;
  /** How long a stored result is kept without an update. Defaults to 30 days. */
  cacheDays?: number;
  /** A replacement for IndexedDB. It must belong to this name and user. */
  storage?: OfflineStorage;
}

/**
 * An ordered map of strings on the device.
 *
 * @example
 * ```ts
 * const isEmpty = async (storage: OfflineStorage) => (await storage.scan("")).length === 0;
 * ```
 */
export interface OfflineStorage {
  /** Resolves to the entries whose keys start with `prefix`, in the order of their keys. */
  scan(prefix: string): Promise<[key: string, value: string][]>;
  /**
   * Stores and deletes entries atomically and durably, but only if each expected key has its value, where `null` means no
   * entry. Resolves to whether that was so.
   */
  commit(
    expected: [key: string, value: string | null][],
    puts: [key: string, value: string][],
    deletes: string[],
  ): Promise<boolean>;
}

/**
 * A client with an outbox and stored results, created by {@link createOfflineClient}.
 *
 * @example
 * ```ts
 * const unsent = (offline: OfflineClient) => offline.outbox.pending.length;
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: a client with any schema must be assignable to the type without one.
export interface OfflineClient<D = any> extends KalamClient<D> {
  readonly outbox: Outbox<D>;
  /** Saves and closes the live queries, and closes the storage. The data stays on the device. */
  close(): Promise<void>;
  /**
   * Deletes the user's data from the device, and closes the clients of all tabs. With pending writes, it fails with
   * `CONFLICT` unless `discardPending` is true.
   */
  erase(options?: { discardPending?: boolean }): Promise<void>;
}

/**
 * The writes that are stored on the device. Each commits exactly once and in order, or is listed in `rejected`.
 *
 * @example
 * ```ts
 * const send = (outbox: Outbox, body: string) => outbox.insert("chat.messages", { id: crypto.randomUUID(), body });
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: a client with any schema must be assignable to the type without one.
export interface Outbox<D = any> {
  /** Stores an INSERT. Each row needs its whole primary key. */
  insert<N extends TableName<D>>(
    table: N,
    rows:
      | (TableType<D, N, "Insert"> & TableType<D, N, "Key">)
      | readonly (TableType<D, N, "Insert"> & TableType<D, N, "Key">)[],
  ): Promise<OutboxWrite>;
  /** Stores an UPDATE of one row. It is rejected with `NOT_FOUND` if it changes no row. */
  update<N extends TableName<D>>(
    table: N,
    key: TableType<D, N, "Key">,
    set: TableType<D, N, "Update">,
  ): Promise<OutboxWrite>;
  /** Stores a DELETE of one row. */
  delete<N extends TableName<D>>(
    table: N,
    key: TableType<D, N, "Key">,
  ): Promise<OutboxWrite>;
  /** Stores a call of a function or procedure. `patches` are its optimistic changes. */
  call<N extends RoutineName<D>>(
    routine: N,
    ...rest: CallParameters<D, N, { patches?: readonly Patch[] }>
  ): Promise<OutboxWrite>;
  /** Stores statements that commit atomically. `patches` are their optimistic changes. */
  transaction<const L extends readonly TransactionStatement[]>(
    statements: CheckedStatements<L>,
    options?: { patches?: readonly Patch[] },
  ): Promise<OutboxWrite>;
  /** The writes of all tabs that have no outcome yet, oldest first. Every change creates a new array. */
  readonly pending: readonly StoredWrite[];
  /** The writes that the server has rejected, until they are dismissed. */
  readonly rejected: readonly RejectedWrite[];
  /** The reason why the pending writes are delayed. */
  readonly error: KalamError | undefined;
  /** Calls `listener` after `pending`, `rejected` or `error` has changed. Returns a function that removes it. */
  readonly onChange: (listener: () => void) => () => void;
  /** Removes a rejected write. */
  dismiss(id: string): void;
  /**
   * Cancels a pending write. Its patches are removed in all tabs, and the client no longer sends its content. The write
   * stays pending until the server responds, because an earlier attempt may have committed. It then counts as committed,
   * or is rejected with `CANCELLED`.
   */
  cancel(id: string): void;
  /**
   * Moves a rejected write to the end of the outbox, with a new id. Only one tab can do so, and the others get
   * `NOT_FOUND`. Retrying a write with `COMMIT_UNKNOWN` can apply it twice. For a pending write, this method ends the
   * current delay.
   */
  retry(id: string): Promise<OutboxWrite>;
  /** Resolves when all writes so far have committed or were rejected. */
  flush(options?: { signal?: AbortSignal }): Promise<void>;
}

/**
 * A write that has been stored on the device.
 *
 * @example
 * ```ts
 * const storedRows = async (write: OutboxWrite) => (await write.committed()).rows();
 * ```
 */
export interface OutboxWrite {
  id: string;
  /** Resolves when the write has committed, and rejects if it is rejected. There are no results if another tab has sent it. */
  committed(): Promise<QueryAnswer>;
}

/**
 * The optimistic change of one row.
 *
 * @example
 * ```ts
 * const patch: Patch = { table: "chat.messages", op: "update", key: { id: 7n }, values: { body: "Hello" } };
 * ```
 */
export interface Patch {
  table: string;
  op: "insert" | "update" | "delete";
  /** The primary key. */
  key: Row;
  /** The new values of the other columns. */
  values?: Row;
}

/**
 * A write in the outbox.
 *
 * @example
 * ```ts
 * const tablesOf = (write: StoredWrite) => write.patches.map((patch) => patch.table);
 * ```
 */
export interface StoredWrite {
  id: string;
  createdAt: Date;
  sql: string;
  /** The parameters as they are sent, except that an integer beyond 2^53 is a string. */
  params: readonly unknown[];
  patches: readonly Patch[];
}

/**
 * A write that will never commit, except that this is unknown if the error's code is `COMMIT_UNKNOWN`.
 *
 * @example
 * ```ts
 * const describe = ({ sql, error }: RejectedWrite) => `${sql}: ${error.message}`;
 * ```
 */
export interface RejectedWrite extends StoredWrite {
  error: KalamError;
}
