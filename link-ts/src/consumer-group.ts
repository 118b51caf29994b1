// Sends a consumer's statements. They use the WebSocket, because the server identifies a consumer by its connection.

import { quoted } from "./build-statements.js";
import type { Connection } from "./connection.js";
import { KalamError } from "./errors.js";
import { PAUSE_MS } from "./retry-rules.js";
import {
  type ConsumeRow,
  type Message,
  type TopicEvent,
  toMessage,
} from "./topic.js";
import type { StatementResult } from "./types.js";
import { RowReader, type ValueOptions } from "./values.js";

/** The long-poll timeout of CONSUME. An abandoned CONSUME stays on the server for this long. */
const WAIT_SECONDS = 20;

/** The position of a message in its topic. */
export type MessagePosition = Pick<
  TopicEvent,
  "partition" | "offset" | "incarnation"
>;

/** One client's handle to a consumer group. */
export class ConsumerGroup {
  readonly #connection: Connection;
  readonly #values: ValueOptions;
  readonly #topic: string;
  readonly #name: string;

  /** Creates the handle. `topic` is interpolated into SQL, so the caller must validate it. */
  constructor(
    connection: Connection,
    values: ValueOptions,
    topic: string,
    name: string,
  ) {
    this.#connection = connection;
    this.#values = values;
    this.#topic = topic;
    this.#name = name;
  }

  /** Fetches at most one message per user and ordering key. Returns none if the poll times out or the connection is lost. */
  async poll<T>(from: string, limit: number): Promise<Message<T>[]> {
    const { opened } = this.#connection;
    const batch = await this.#sendForGroup(
      "CONSUME FROM",
      `FROM ${from} LIMIT ${limit} ONE PER USER WAIT ${WAIT_SECONDS}`,
    );
    const cells = new RowReader(batch?.schema ?? [], {
      timestamps: "number",
      bigint: "string",
    });
    const readers = new Map<string, RowReader>();
    const messages: Message<T>[] = [];
    for (const row of batch?.rows ?? []) {
      const consumed = cells.object<ConsumeRow>(row);
      const table = consumed.table_id;
      const reader = readers.get(table) ?? (await this.#reader(table));
      readers.set(table, reader);
      messages.push(toMessage(consumed, reader));
    }
    return this.#connection.isStillOpen(opened) ? messages : [];
  }

  /**
   * Acknowledges messages that all have the partition and incarnation of `first`. Returns false if the connection was
   * lost.
   */
  async acknowledge(
    first: MessagePosition,
    positions: MessagePosition[],
  ): Promise<boolean> {
    const offsets = positions.map(({ offset }) => offset);
    return !!(await this.#sendForOffsets("ACK", first, offsets));
  }

  /** Nacks a message with the clauses that follow the offset. It is also redelivered if the NACK is lost. */
  async nack(position: MessagePosition, clauses: string): Promise<void> {
    await this.#sendForOffsets("NACK", position, [position.offset], clauses);
  }

  /** Fails a message for good. If that is lost, the message is redelivered. */
  async fail(position: MessagePosition, error: string): Promise<void> {
    // The server keeps 1 KiB, and accepts no unpaired surrogate.
    const text = error.slice(0, 1024).replace(/\p{Cs}/gu, "");
    await this.#sendForOffsets(
      "ACK",
      position,
      [position.offset],
      "FAILED $2",
      text,
    );
  }

  /** Extends the lease of a message. Returns false if this consumer no longer holds the lease. */
  async extendLease(position: MessagePosition): Promise<boolean> {
    return !!(await this.#sendForOffsets("KEEP", position, [position.offset]))
      ?.row_count;
  }

  /**
   * Fetches the table's column types, which payloads do not carry. They are fetched for every batch so that they are
   * never older than a message.
   */
  async #reader(table: string): Promise<RowReader> {
    const name = table.split(".").map(quoted).join(".");
    const empty = await this.#send(`SELECT * FROM ${name} LIMIT 0`, []).catch(
      (error: KalamError) => {
        // A message can outlive its table.
        if (!/^(TABLE|NAMESPACE)_NOT_FOUND/.test(error.code)) throw error;
      },
    );
    return new RowReader(empty?.schema ?? [], this.#values);
  }

  #sendForOffsets(
    verb: string,
    position: MessagePosition,
    offsets: number[],
    rest = "",
    ...params: string[]
  ) {
    const { partition, incarnation } = position;
    return this.#sendForGroup(
      verb,
      `PARTITION ${partition}${incarnation ? ` INCARNATION ${incarnation}` : ""} OFFSETS (${offsets}) ${rest}`,
      params,
    );
  }

  #sendForGroup(verb: string, rest: string, params: string[] = []) {
    return this.#send(`${verb} ${this.#topic} GROUP $1 ${rest}`, [
      this.#name,
      ...params,
    ]);
  }

  /**
   * Sends a statement and retries it while the connection lasts. After a reconnect, the server sees a different
   * consumer.
   */
  async #send(
    sql: string,
    params: unknown[],
  ): Promise<StatementResult | undefined> {
    const { opened } = this.#connection;
    while (this.#connection.isStillOpen(opened)) {
      try {
        return (await this.#connection.query({ sql, params }))?.results[0];
      } catch (error) {
        if (!(error instanceof KalamError && error.retryable)) throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
    return undefined;
  }
}
