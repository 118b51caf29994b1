// Presence: a row that exists while the client is connected.

import { insertInto } from "./build-statements.js";
import type { Connection } from "./connection.js";
import { guarded, KalamError } from "./errors.js";
import { PAUSE_MS } from "./retry-rules.js";
import type { Subscriptions } from "./subscriptions.js";
import { inTransaction, paramsOf } from "./transaction.js";
import type { Row, SubscriptionEvent, TransactionStatement } from "./types.js";

/** The longest renewal interval. `setTimeout` overflows after 24 days. */
const RENEWAL_MAX_MS = 86_400_000;

/**
 * A row that exists while the client is connected. Created by {@link KalamClient.presence}. The client rewrites the row
 * after every reconnect, and before its TTL expires.
 *
 * @example
 * ```ts
 * const here: Presence = client.presence("chat.online", { room: "lobby" });
 * here.set({ room: "attic" });
 * here.close();
 * ```
 */
export class Presence {
  readonly #table: string;
  readonly #connection: Connection;
  readonly #onError: (error: KalamError) => void;
  readonly #subscription = new AbortController();
  /** The row to keep, or `undefined` after `close`. */
  #row: object | undefined;
  /** The `_seq` of the most recently written row. */
  #seq: unknown;
  /** The renewal interval, or `undefined` while disconnected. */
  #renewalMs: number | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** Whether a write is in flight. Updates made meanwhile are coalesced, and only the last is written. */
  #isWriting = false;
  #isDue = false;
  #hasFailed = false;

  /** @internal */
  constructor(
    table: string,
    row: object,
    client: { connection: Connection; subscriptions: Subscriptions },
    onError: (error: KalamError) => void,
  ) {
    this.#table = table;
    this.#row = row;
    this.#connection = client.connection;
    this.#onError = onError;
    // This subscription matches no rows. It keeps the socket open and reports the table's TTL on each connection.
    void client.subscriptions.events<Row>(
      `SELECT * FROM ${table} WHERE false`,
      (event) => this.#handleEvent(event),
      { lastRows: 0, signal: this.#subscription.signal },
      () => this.close(),
    );
  }

  /** @internal Keeps Vue from wrapping the object in a proxy. */
  get [Symbol.toStringTag](): string {
    return "Presence";
  }

  /** Replaces the row. Does nothing after `close()`. */
  set(row: object): void {
    if (!this.#row) return;
    this.#row = row;
    void this.#write();
  }

  /** Deletes the row and stops renewing it. */
  close(): void {
    if (!this.#row) return;
    this.#row = undefined;
    void this.#write();
  }

  #handleEvent(event: SubscriptionEvent): void {
    if (event.type === "error") this.#fail(event.error);
    else if (event.type === "offline") {
      this.#renewalMs = undefined;
      clearTimeout(this.#timer);
    } else if (event.type === "subscription_ack" && event.ttl_ms) {
      this.#renewalMs = Math.min(event.ttl_ms / 2, RENEWAL_MAX_MS);
      void this.#write();
    } else if (event.type === "subscription_ack")
      this.#fail(
        new KalamError({
          code: "INVALID_INPUT",
          message: `${this.#table} is not a STREAM table`,
        }),
      );
  }

  #fail(error: KalamError): void {
    this.close();
    // Deleting the last row can fail in the same way.
    if (!this.#hasFailed) guarded(() => this.#onError(error));
    this.#hasFailed = true;
  }

  async #write(): Promise<void> {
    clearTimeout(this.#timer);
    this.#isDue = true;
    if (this.#isWriting) return;
    this.#isWriting = true;
    let retryMs: number | undefined;
    while (this.#isDue && this.#renewalMs) {
      this.#isDue = false;
      retryMs = undefined;
      await this.#replace().catch((error: KalamError) => {
        if (error.retryable) retryMs = PAUSE_MS;
        else if (this.#row) this.#fail(error);
      });
    }
    this.#isWriting = false;
    if (this.#renewalMs && (this.#row || retryMs))
      this.#timer = setTimeout(() => this.#write(), retryMs ?? this.#renewalMs);
    else if (!this.#row) this.#subscription.abort();
  }

  async #replace(): Promise<void> {
    const statements: TransactionStatement[] = [];
    const old = `FROM ${this.#table} WHERE _seq = $1`;
    if (this.#seq) statements.push([`DELETE ${old}`, [this.#seq]]);
    if (this.#row) {
      const { sql, params } = insertInto(this.#table, [this.#row as Row]);
      statements.push([`${sql}, _seq`, params]);
    }
    const { sql } = inTransaction(statements);
    const response = await this.#connection.query({
      sql,
      params: paramsOf(statements),
    });
    if (!response) return;
    const replaced = this.#seq;
    // `_seq` is the last column of the statement before COMMIT.
    this.#seq = response.results.at(-2)?.rows?.[0]?.at(-1);
    if (!replaced || response.results[1]?.row_count) return;
    // Either the old row was gone, or a policy protects it. The server reports neither as an error.
    const left = await this.#connection.query({
      sql: `SELECT 1 ${old}`,
      params: [replaced],
    });
    if (left?.results[0]?.row_count)
      this.#fail(
        new KalamError({
          code: "PERMISSION_DENIED",
          message: `no policy allows deleting the old row of ${this.#table}`,
          hint: "presence needs a policy FOR DELETE",
        }),
      );
  }
}
