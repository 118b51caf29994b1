// Public types for results, options and subscription events.
import type { KalamError } from "./errors.js";

/**
 * The type of a column, as the server names it in a result schema.
 *
 * @example
 * ```ts
 * const isBig = (type: DataType) => type === "BigInt";
 * ```
 */
export type DataType =
  | "Boolean"
  | "SmallInt"
  | "Int"
  | "BigInt"
  | "Float"
  | "Double"
  | "Text"
  | "Timestamp"
  | "DateTime"
  | "Date"
  | "Time"
  | "Json"
  | "Bytes"
  | "Uuid"
  | "File"
  | { Decimal: { precision: number; scale: number } }
  | { Embedding: number };

/**
 * A column of a result schema.
 *
 * @example
 * ```ts
 * const { results } = await client.query("SELECT id, body FROM chat.messages");
 * const names = results[0]?.schema?.map((field: Field) => field.name);
 * ```
 */
export interface Field {
  name: string;
  data_type: DataType;
  /** The type of the elements, if the column is an array. */
  element_type?: DataType;
  /** The zero-based position of the column in a row. */
  index: number;
  /** The column's constraints: `pk` (primary key), `nn` (not null) and `uq` (unique). */
  flags?: ("pk" | "nn" | "uq")[];
}

/**
 * A row, keyed by column name. Rows of live queries also have `_seq`, a string that identifies the row version.
 *
 * @example
 * ```ts
 * const row: Row | undefined = await client.queryOne("SELECT * FROM chat.messages");
 * console.log(row?.body);
 * ```
 */
export type Row = Record<string, unknown>;

/**
 * The result of one SQL statement.
 *
 * @example
 * ```ts
 * const { results } = await client.query("DELETE FROM chat.messages WHERE id = $1", [7n]);
 * const deleted: StatementResult | undefined = results[0];
 * console.log(deleted?.row_count);
 * ```
 */
export interface StatementResult {
  /** The columns of `rows`. */
  schema?: Field[];
  /** The rows as arrays of raw JSON values, in `schema` order. Use {@link QueryAnswer.rows} to get typed objects. */
  rows?: unknown[][];
  /** The number of rows returned, or the number of rows that a write affected. */
  row_count: number;
  message?: string;
  /** Remarks about the statement, which `message` repeats. */
  notices?: { severity: "notice" | "warning"; message: string }[];
  /** The user that the statement ran as. */
  as_user: string;
}

/**
 * The response to {@link Queries.query} or {@link Queries.transaction}.
 *
 * @example
 * ```ts
 * const response = await client.query("SELECT id, body FROM chat.messages");
 * for (const { id, body } of response.rows<{ id: bigint; body: string }>()) console.log(id, body);
 * ```
 */
export interface QueryAnswer<R = Row> {
  /** One result per statement, in order. */
  results: StatementResult[];
  /** The execution time on the server, in milliseconds. */
  took: number;
  /**
   * Returns the rows of one statement as objects, with the values converted to JavaScript types. `statement` is a
   * zero-based index and defaults to the last statement.
   *
   * Duplicate column names get a suffix: a second `id` becomes `id_2`.
   */
  rows<T = R>(statement?: number): T[];
}

/**
 * Options for a query or a write.
 *
 * @example
 * ```ts
 * const options: QueryOptions = { namespace: "chat", signal: AbortSignal.timeout(5_000) };
 * await client.query("SELECT * FROM messages", [], options);
 * ```
 */
export interface QueryOptions {
  signal?: AbortSignal;
  /** The namespace for unqualified table names. Defaults to the client's namespace. */
  namespace?: string;
  /**
   * An idempotency key. If a write is sent again with the same id, the server returns the first response and does not
   * execute it again. By default, each call gets a new id. Calls through `client.as(user)` get a default id only in
   * browsers and with several URLs.
   */
  requestId?: string;
  /**
   * Lets a node of a cluster run a SELECT on data that is up to this many milliseconds old, at most 60,000. The node
   * then does not have to contact the leader.
   */
  maxStalenessMs?: number;
  /**
   * Whether a write waits for the client's earlier writes, and delays its later ones. Defaults to true.
   *
   * Each impersonated user has a separate queue. Writes that wait are sent as one batch, in which each succeeds or fails
   * separately. If another user signs in, they fail with `INVALID_CREDENTIALS`. A write that fails with an unknown
   * outcome can still commit later, out of order.
   */
  ordered?: boolean;
  /**
   * Whether the call resolves only when every open live query reflects it. It fails in an interactive transaction. See
   * {@link KalamClient.sync}.
   */
  sync?: boolean;
  /** @internal Throws if an unordered request must not be sent as the current user. */
  checkUser?: () => void;
}

/**
 * Options for an interactive transaction.
 *
 * @example
 * ```ts
 * const options: TransactionOptions = { isolation: "repeatable read", readOnly: true };
 * await client.transaction((tx) => tx.query("SELECT count(*) FROM chat.messages"), options);
 * ```
 */
export interface TransactionOptions {
  /** The isolation level. Defaults to `"serializable"`. */
  isolation?: "serializable" | "repeatable read" | "read committed";
  /** Whether the server rejects writes. */
  readOnly?: boolean;
  /** How many times the function may run again after its first attempt. Defaults to 10. */
  retries?: number;
  /** Rejects the call and rolls the transaction back, unless its COMMIT has been sent. */
  signal?: AbortSignal;
  /** The namespace for unqualified table names. Defaults to the client's namespace. */
  namespace?: string;
}

/**
 * Options for `subscribe`, `subscribeWithSql` and `follow`. Aborting `signal` closes the subscription.
 *
 * @example
 * ```ts
 * const options: SubscribeOptions = { lastRows: 50 };
 * await client.subscribeWithSql("SELECT * FROM chat.messages", (event) => console.log(event.type), options);
 * ```
 */
export interface SubscribeOptions {
  /** The values of `$1`, `$2`, … */
  params?: readonly unknown[];
  /** The number of rows per batch of the initial snapshot. */
  batchSize?: number;
  /** Limits the initial snapshot to this many of the newest rows. Pass 0 to receive only changes. */
  lastRows?: number;
  /** Resumes after this sequence number, so that only later changes are delivered. Takes precedence over `lastRows`. */
  from?: number;
  /** The same as `batchSize`, which takes precedence. */
  batch_size?: number;
  signal?: AbortSignal;
}

/**
 * The progress of an initial snapshot, which arrives in batches.
 *
 * @example
 * ```ts
 * await client.subscribeWithSql("SELECT * FROM chat.messages", (event) => {
 *   if (event.type !== "initial_data_batch") return;
 *   const { batch_num, has_more }: BatchControl = event.batch_control;
 *   console.log(batch_num, has_more);
 * });
 * ```
 */
export interface BatchControl {
  batch_num: number;
  has_more: boolean;
  /** `ready` for the last batch. Otherwise `loading` for the first batch and `loading_batch` for later ones. */
  status: "loading" | "loading_batch" | "ready";
  last_seq_id?: number;
}

/**
 * An event passed to the callback of `subscribe` or `subscribeWithSql`. The client requests each batch of a snapshot,
 * and `live` follows the last one. `resync` announces a new snapshot, and `offline` a lost connection. No event follows
 * `error`.
 *
 * @example
 * ```ts
 * function print(event: SubscriptionEvent<Message>): void {
 *   if (event.type === "change") console.log(event.change_type, event.rows);
 * }
 * await client.subscribeWithSql("SELECT * FROM chat.messages", print);
 * ```
 */
export type SubscriptionEvent<T = Row> =
  | {
      type: "subscription_ack";
      subscription_id: string;
      schema: Field[];
      /** True if the subscription was resumed: earlier rows remain valid, and only missed changes follow. */
      resumed: boolean;
      total_rows: number;
      /** The query's LIMIT, if it has one. */
      limit?: number;
      /** The TTL of the rows in milliseconds, for a STREAM table. */
      ttl_ms?: number;
      batch_control: BatchControl;
    }
  | {
      type: "initial_data_batch";
      subscription_id: string;
      rows: T[];
      batch_control: BatchControl;
    }
  | {
      type: "change";
      subscription_id: string;
      change_type: "insert" | "update" | "delete";
      rows?: T[];
      old_values?: Partial<T>[];
      seq?: number;
      /** The `_seq` of the row version that was replaced or deleted. */
      old_seq?: number;
      /** Set when the row entered or left the filter or the LIMIT window, so `change_type` differs from the write. */
      reason?: string;
    }
  /** A new snapshot follows. Once it is complete, it replaces all rows received so far. */
  | { type: "resync"; subscription_id: string; reason: string }
  /** The snapshot is complete. Changes follow. */
  | { type: "live"; subscription_id: string }
  /** The connection was lost. The rows received remain valid, and the subscription resumes automatically. */
  | { type: "offline"; subscription_id: string }
  /** The subscription has failed. No more events follow. */
  | {
      type: "error";
      subscription_id: string;
      code: string;
      message: string;
      /** The same failure as a `KalamError`, which also says whether it is `retryable`. */
      error: KalamError;
    };

/**
 * A description of an active subscription or live query.
 *
 * @example
 * ```ts
 * client.getSubscriptions().forEach(({ id, sql }: SubscriptionInfo) => console.log(id, sql));
 * ```
 */
export interface SubscriptionInfo {
  id: string;
  sql: string;
  /**
   * The sequence number up to which all changes have been received. It is `undefined` before the first rows arrive, and
   * for a query with LIMIT.
   */
  lastSeqId: number | undefined;
  createdAt: Date;
}

/**
 * The state of a live query.
 *
 * It is `loading` until the initial snapshot is complete, and `live` while the rows are current. While it is
 * `catching_up` or `offline`, the rows are an older snapshot. `failed` means that an error has stopped the updates.
 *
 * @example
 * ```ts
 * const isStale = (status: LiveStatus) => status === "offline" || status === "catching_up";
 * ```
 */
export type LiveStatus =
  "loading" | "live" | "catching_up" | "offline" | "failed";

/**
 * Options for {@link KalamClient.live}.
 *
 * @example
 * ```ts
 * const page = new AbortController();
 * const options: LiveOptions = { signal: page.signal };
 * client.live("SELECT * FROM chat.messages", [], options);
 * ```
 */
// biome-ignore lint/suspicious/noExplicitAny: options without a row type must fit a query with one.
export interface LiveOptions<T = any> {
  /** The number of rows per batch of the initial snapshot. */
  batchSize?: number;
  signal?: AbortSignal;
  /** Called when the server reloads the rows, with a reason such as `rights_changed` or `schema_changed`. */
  onResync?: (reason: string) => void;
  /** In an offline client, shows the outbox's changes to a table before the server has them. */
  optimistic?: OptimisticOptions<T>;
  /**
   * In an offline client, whether the result is stored on the device. Defaults to true. A result is stored under its SQL
   * and parameters, at most once per second. Above 1 MB, the pause is one second per MB. Simple queries of STREAM and
   * system tables are never stored.
   */
  persist?: boolean;
}

/**
 * The optimistic rows of a live query. The query must select the table's key and its changed columns without aliases.
 *
 * The client does not evaluate SQL. Aggregates, rows that enter the filter, and rows that refill a `LIMIT` therefore wait
 * for the server. New rows that tie in `ORDER BY` are shown in the order of their writes, or in reverse for `DESC`.
 * `outbox.transaction` and `outbox.call` show only the `patches` that you pass.
 *
 * @example
 * ```ts
 * const optimistic: OptimisticOptions<Message> = {
 *   table: "chat.messages",
 *   map: (row) => (row.room === "lobby" ? row : undefined),
 * };
 * ```
 */
export interface OptimisticOptions<T = Row> {
  table: string;
  /**
   * Returns a changed row as the query would, or `undefined` to hide it. A new row has only the
   * columns that were written. Without this function, new rows are not shown. It must not call the client.
   */
  map?(row: T): T | undefined;
}

/**
 * Reconnection settings. The client uses exponential backoff with full jitter: each delay is random, between 0 and an
 * upper bound that doubles after every failed attempt.
 *
 * @example
 * ```ts
 * const reconnect: ReconnectOptions = { delayFirstMs: 100, delayMaxMs: 5_000 };
 * createClient({ url: "http://localhost:8080", reconnect });
 * ```
 */
export interface ReconnectOptions {
  /** The upper bound of the first delay, in milliseconds. Defaults to 500. */
  delayFirstMs?: number;
  /** The upper bound of all delays, in milliseconds. Defaults to 30,000. */
  delayMaxMs?: number;
  /**
   * The number of consecutive failed attempts after which the client gives up, both for the first connection and when
   * reconnecting. Unlimited by default.
   */
  attemptsMax?: number;
}

/**
 * The subset of the standard `WebSocket` interface that the client uses.
 *
 * @example
 * ```ts
 * const isOpen = (socket: SocketLike) => socket.readyState === 1;
 * ```
 */
export interface SocketLike {
  readonly readyState?: number;
  onopen: ((event: never) => void) | null;
  onclose: ((event: { code: number; reason: string }) => void) | null;
  onmessage: ((event: { data: unknown }) => void) | null;
  onerror: ((event: never) => void) | null;
  send(text: string): void;
  close(code?: number, reason?: string): void;
}

/**
 * One statement of a transaction: a SQL string, or a SQL string and its parameters. Each statement numbers its
 * parameters from `$1`. It fails with `INVALID_INPUT` unless it is exactly one statement that does not begin or end a
 * transaction. Mismatched parameters fail with `INVALID_PARAMETER`.
 *
 * @example
 * ```ts
 * const remove: TransactionStatement = ["DELETE FROM chat.messages WHERE id = $1", [7n]];
 * await client.transaction([remove]);
 * ```
 */
export type TransactionStatement =
  string | readonly [sql: string, params?: readonly unknown[]];

/**
 * An update passed to the listener of {@link KalamClient.follow}. Initial rows, live changes and changes missed while
 * offline all have this shape.
 *
 * @example
 * ```ts
 * const known = new Map<unknown, Message>();
 * function apply({ reset, rows, removed }: RowChanges<Message>): void {
 *   if (reset) known.clear();
 *   for (const { id } of removed) known.delete(id);
 *   for (const row of rows) known.set(row.id, row);
 * }
 * ```
 */
export interface RowChanges<T = Row> {
  /** True if all earlier rows must be discarded before `rows` is applied. */
  reset: boolean;
  /** Inserted or updated rows. Each replaces any row with the same primary key. */
  rows: T[];
  /** Rows that have left the result. Each has at least its primary key columns. */
  removed: Partial<T>[];
}

/**
 * Error handling for `follow` and `presence`, which run in the background.
 *
 * @example
 * ```ts
 * const options: EndOptions = { onError: (error) => console.error(error.message) };
 * client.presence("chat.online", { room }, options);
 * ```
 */
export interface EndOptions {
  /** Called with the error that stopped the operation. If omitted, the error is thrown as an uncaught exception. */
  onError?: (error: KalamError) => void;
}
