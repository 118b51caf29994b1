// Runs functions in interactive transactions over the WebSocket. `transaction.ts` builds those of a single request.
import { invalid } from "./build-statements.js";
import type { Connection } from "./connection.js";
import { retryDelay, type SocketResponse } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import { checkEnvelope, type Envelope } from "./http.js";
import type { Send } from "./query-methods.js";
import { TRANSACTION_BACKOFF } from "./retry-rules.js";
import type { TransactionOptions } from "./types.js";

/** The server's limit on open transactions per WebSocket. */
const OPEN_MAX = 16;

/** The interactive transactions of one client. */
export class InteractiveTransactions {
  readonly #connection: Connection;
  #open = 0;
  /** Wakes the transactions that wait for one of the open ones to close. */
  readonly #waiting: (() => void)[] = [];

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  /** Runs `body` between BEGIN and COMMIT, and again after a failure that is known to have committed nothing. */
  async run<T>(
    body: (send: Send) => Promise<T>,
    {
      isolation = "serializable",
      readOnly,
      retries = 10,
      signal,
    }: TransactionOptions,
  ): Promise<T> {
    if (/[^a-z ]/i.test(isolation)) throw invalid("unknown isolation level");
    const begin = `BEGIN ISOLATION LEVEL ${isolation}${readOnly ? " READ ONLY" : ""}`;
    for (let retry = 0; ; retry += 1) {
      const attempt = new Attempt(this.#connection, signal);
      try {
        return await unlessAborted(this.#try(attempt, begin, body), signal);
      } catch (error) {
        // Only a transaction that has reached the server waits for it to return.
        const isOutage = attempt.isUnreachable && retry > 0;
        if (!((attempt.isRetryable || isOutage) && retry < retries))
          throw error;
      }
      const delayMs = attempt.isUnreachable
        ? TRANSACTION_BACKOFF[1]
        : Math.random() * retryDelay(...TRANSACTION_BACKOFF, -1, retry);
      const delay = new Promise((wake) => setTimeout(wake, delayMs));
      await unlessAborted(delay, signal);
    }
  }

  async #try<T>(
    attempt: Attempt,
    begin: string,
    body: (send: Send) => Promise<T>,
  ): Promise<T> {
    if (this.#open < OPEN_MAX) this.#open += 1;
    else await new Promise<void>((wake) => this.#waiting.push(wake));
    const release = this.#connection.hold(() => {});
    try {
      await attempt.connect();
      await attempt.begin(begin);
      const result = await body(attempt.send);
      await attempt.send("COMMIT", undefined, {});
      return result;
    } finally {
      await attempt.close();
      release();
      const next = this.#waiting.shift();
      if (next) next();
      else this.#open -= 1;
    }
  }
}

/** The last transaction id. The core requires ids that increase. */
let lastId = 0;

/** One transaction on the server, which ends with the connection on which it began. */
class Attempt {
  /** Whether a statement has failed in a way that another attempt may avoid, and nothing was committed. */
  isRetryable = false;
  /** Whether the attempt has not begun, because connecting failed for a temporary reason. */
  isUnreachable = false;
  readonly #connection: Connection;
  readonly #signal: AbortSignal | undefined;
  #id = 0;
  /** The connection's `opened` count at BEGIN. */
  #opened = 0;
  #isOpen = false;
  #isCommitSent = false;

  constructor(connection: Connection, signal: AbortSignal | undefined) {
    this.#connection = connection;
    this.#signal = signal;
  }

  /** Waits for the connection. Nothing has been sent yet, so the outcome of a failure is never unknown. */
  async connect(): Promise<void> {
    await this.#connection.ready().catch((cause: KalamError) => {
      this.isUnreachable = cause.retryable;
      if (cause.outcome !== "unknown") throw cause;
      const { message } = cause;
      throw new KalamError({
        ...cause,
        message,
        cause,
        outcome: "not_applied",
      });
    });
  }

  begin(sql: string): Promise<unknown> {
    this.#id = ++lastId;
    this.#opened = this.#connection.opened;
    return this.send(sql, undefined, {});
  }

  readonly send: Send = async (sql, params, { namespace, signal }) => {
    this.#signal?.throwIfAborted();
    signal?.throwIfAborted();
    const request = this.#request(sql, params, namespace);
    const isCommit = request && sql === "COMMIT";
    if (isCommit) {
      this.#isCommitSent = true;
      this.isRetryable = false;
    }
    const response = await unlessAborted(Promise.resolve(request), signal);
    try {
      return this.#check(response);
    } catch (cause) {
      const { outcome, retryable } = cause as KalamError;
      if (isCommit) {
        this.isRetryable = !!response && outcome === "not_applied";
        if (!response || outcome === "unknown")
          throw new KalamError({
            code: "COMMIT_UNKNOWN",
            message: "the transaction may or may not have committed",
            cause,
          });
      } else if (!this.#isCommitSent) this.isRetryable ||= retryable;
      throw cause;
    }
  };

  /** Rolls back, unless the transaction is closed. */
  async close(): Promise<void> {
    // Nothing is committed even if this fails.
    if (this.#isOpen) await this.#request("ROLLBACK")?.catch(() => {});
  }

  /** Sends a statement. Returns `undefined` instead if the transaction's connection is gone. */
  #request(sql: string, params?: string, namespace?: string) {
    return this.#connection.isStillOpen(this.#opened)
      ? this.#connection.request(sql, params, namespace, this.#id)
      : undefined;
  }

  #check(response: SocketResponse | undefined): Envelope {
    if (!response)
      throw new KalamError({
        code: "DISCONNECTED",
        message: "the transaction's connection was lost",
        retryable: true,
      });
    this.#isOpen = response.transaction !== "closed";
    return checkEnvelope(response);
  }
}
