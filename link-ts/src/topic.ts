// The public types for consuming a topic, and the conversion of CONSUME rows to events.
import { parseExactly } from "./timestamps.js";
import type { Row } from "./types.js";
import type { RowReader } from "./values.js";

/**
 * A message from a topic, which describes one row change.
 *
 * @example
 * ```ts
 * const describe = ({ user, op, row }: TopicEvent<Message>) => `${user}: ${op} of ${row.id}`;
 * ```
 */
export interface TopicEvent<T = Row> {
  /** The user who made the change. */
  user: string;
  op: "insert" | "update" | "delete";
  /** The qualified table name. */
  table: string;
  /**
   * The row, with values converted by the table's current column types, as in query results. Values of a dropped column
   * or table keep their JSON encoding. If the source has `payload = 'key'` or `'diff'`, it has only
   * the columns in that payload.
   */
  row: T;
  /** The previous values of the changed columns, for an update with `payload = 'diff'`. */
  old: Partial<T> | undefined;
  /** The time of the change. */
  time: Date;
  partition: number;
  /** The position in the partition. `partition` and `offset` identify a message, even when it is redelivered. */
  offset: number;
  /** The delivery count, starting at 1. A server restart resets it. So does a failover. */
  attempt: number;
  /** An id that changes when the topic or the group is dropped and re-created, after which offsets can repeat. */
  incarnation?: string | undefined;
  /** A hash of the value in the source's ordering column. Messages of one user with the same key are handled in order. */
  orderingKey?: string | undefined;
  /** The attempt limit of the consumer group. */
  maxAttempts?: number | undefined;
  /** Whether `attempt` has reached `maxAttempts`, so that any error makes the message fail for good. */
  isLastAttempt?: boolean;
  /**
   * Aborted when the consumer loses the lease, after which the message is redelivered, or when `runWhile` has no rows.
   */
  signal: AbortSignal;
}

/**
 * An error that makes a handler's message fail for good, instead of being redelivered.
 *
 * @example
 * ```ts
 * const check: TopicHandler<Message> = ({ row }) => {
 *   if (!row.body) throw new PermanentError("the message is empty");
 * };
 * ```
 */
export class PermanentError extends Error {
  override name = "PermanentError";
}

/**
 * An error that chooses when a handler's message is redelivered. The delivery still counts as an attempt.
 *
 * @example
 * ```ts
 * const forward: TopicHandler<Message> = async ({ row }) => {
 *   const { status } = await fetch(url, { method: "POST", body: row.body });
 *   if (status === 429) throw new RetryError("rate limited", 10);
 * };
 * ```
 */
export class RetryError extends Error {
  override name = "RetryError";
  /** The delay, which is rounded up and limited to an hour. `NaN` selects the usual backoff. */
  readonly delaySeconds: number;

  constructor(
    message: string,
    delaySeconds: number,
    options?: { cause?: unknown },
  ) {
    super(message, options);
    this.delaySeconds = delaySeconds;
  }
}

/**
 * A message handler for {@link KalamClient.consume}. The message is acknowledged when the handler finishes, and
 * redelivered if it throws anything but a {@link PermanentError}.
 *
 * @example
 * ```ts
 * const print: TopicHandler<Message> = ({ user, row }) => console.log(user, row.body);
 * ```
 */
export type TopicHandler<T = Row> = (event: TopicEvent<T>) => unknown;

/**
 * Options for {@link KalamClient.consume}.
 *
 * @example
 * ```ts
 * const stopping = new AbortController();
 * const options: ConsumeOptions<Message> = { group: "assistant", concurrency: 4, signal: stopping.signal };
 * ```
 */
export interface ConsumeOptions<T = Row> {
  /** The consumer group. Every group receives every message, and the consumers in a group share the messages. */
  group: string;
  /** The starting position of a new group: `"earliest"` (the default), `"latest"` or an offset. */
  from?: "earliest" | "latest" | number;
  /** The maximum number of concurrent handlers, each for a different user or ordering key. From 1 to 256; defaults to 16. */
  concurrency?: number;
  /**
   * The maximum number of concurrent handlers for one user, whose messages have different ordering keys. It keeps handlers
   * free for other users. A message beyond it is redelivered after two seconds, which is not an attempt. Defaults to no limit.
   */
  concurrencyPerUser?: number;
  /** Stops the consumer gracefully: it fetches no more messages and lets running handlers finish. */
  signal?: AbortSignal;
  /**
   * Returns a live query and its parameters, which runs as the message's user. The handler starts only if the result has
   * rows. Once it is empty, the handler's signal is aborted and the message is acknowledged. This implements a Stop button.
   * The query has its own WebSocket, so the message's user must have the role `user`.
   */
  runWhile?: (
    event: TopicEvent<T>,
  ) => [sql: string, params?: readonly unknown[]];
  /** Called when a handler throws, or its `runWhile` query fails. Defaults to logging the error with `console.error`. */
  onError?: (error: unknown, event: TopicEvent<T>) => void;
}

/** An event before it is given its abort signal. */
export type Message<T> = Omit<TopicEvent<T>, "signal">;

/** A row of a CONSUME result, with raw values. */
export interface ConsumeRow {
  partition_id: number;
  offset: string;
  payload: string;
  timestamp_ms: string;
  user: string;
  /** The operation, in lower case or capitalized. */
  op: string;
  table_id: string;
  attempt: number;
  incarnation?: string;
  ordering_key?: string | null;
  max_attempts?: number | null;
}

/** Converts a CONSUME row to a message. `reader` has the table's current column types. */
export function toMessage<T>(
  consumed: ConsumeRow,
  reader: RowReader,
): Message<T> {
  const { _old, ...row } = parseExactly<Row>(consumed.payload);
  return {
    user: consumed.user,
    op: consumed.op.toLowerCase() as TopicEvent["op"],
    table: consumed.table_id,
    row: converted(row, reader) as T,
    old: (_old && converted(_old as Row, reader)) as Partial<T> | undefined,
    time: new Date(Number(consumed.timestamp_ms)),
    partition: consumed.partition_id,
    offset: Number(consumed.offset),
    attempt: consumed.attempt,
    incarnation: consumed.incarnation,
    orderingKey: consumed.ordering_key ?? undefined,
    maxAttempts: consumed.max_attempts ?? undefined,
    isLastAttempt: consumed.attempt >= (consumed.max_attempts ?? Infinity),
  };
}

/** Converts a payload's values. If the column types have changed incompatibly since, returns the raw values. */
function converted(cells: Row, reader: RowReader): Row {
  try {
    return reader.convert({ ...cells });
  } catch {
    return cells;
  }
}
