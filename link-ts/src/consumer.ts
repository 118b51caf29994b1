// The consumer loop that docs/sql/topics.md describes. It fetches one message per free handler slot, runs the
// handlers, and acknowledges or nacks each message.

import { invalid } from "./build-statements.js";
import type { Connection } from "./connection.js";
import type { ConsumerGroup, MessagePosition } from "./consumer-group.js";
import { guarded, KalamError } from "./errors.js";
import type { LiveQuery } from "./live-query.js";
import type {
  ConsumeOptions,
  Message,
  TopicEvent,
  TopicHandler,
} from "./topic.js";

const CONCURRENCY = 16;
/** The highest concurrency. Each handler may have statements in flight, and a socket allows 1,000. */
const CONCURRENCY_MAX = 256;
/** The interval for extending a lease, which is a third of the lease duration. */
const LEASE_RENEWAL_MS = 20_000;
/** The longest redelivery delay after a handler fails. The first delay is one second. */
const BACKOFF_SECONDS_MAX = 60;
/** The longest delay that the server accepts. */
const DELAY_SECONDS_MAX = 3_600;
/** The redelivery delay of a message whose user has no free handler. */
const POSTPONED_SECONDS = 2;

/** A message whose handler is running or waiting to start. */
interface Delivery {
  /** The ordering key and the user. */
  queue: string;
  user: string;
  lost: AbortController;
  ended: Promise<void>;
}

/** Starts a live query as a user. */
type Watch = (
  user: string,
  sql: string,
  params?: readonly unknown[],
) => LiveQuery;

/** The state of one `consume` call. */
export class Consumer<T> {
  readonly #connection: Connection;
  readonly #group: ConsumerGroup;
  readonly #options: ConsumeOptions<T>;
  readonly #handler: TopicHandler<T>;
  readonly #watch: Watch;
  readonly #from: string;
  readonly #concurrency: number;
  readonly #running = new Set<Delivery>();
  /** Handled messages that await acknowledgement. Polling pauses until they are acknowledged, which bounds the list. */
  #unacknowledged: MessagePosition[] = [];
  #isPolling = false;
  #isAcknowledging = false;
  #failure: unknown;
  #end = () => {};

  constructor(
    connection: Connection,
    group: ConsumerGroup,
    options: ConsumeOptions<T>,
    handler: TopicHandler<T>,
    watch: Watch,
  ) {
    const { from = "earliest", concurrency = CONCURRENCY } = options;
    this.#connection = connection;
    this.#group = group;
    this.#options = options;
    this.#handler = handler;
    this.#watch = watch;
    this.#from = String(from);
    this.#concurrency = concurrency;
    if (!/^(earliest|latest|\d+)$/.test(this.#from))
      throw invalid("`from` must be earliest, latest or an offset");
    if (
      !Number.isInteger(concurrency) ||
      concurrency < 1 ||
      concurrency > CONCURRENCY_MAX
    )
      throw invalid(`\`concurrency\` must be 1 to ${CONCURRENCY_MAX}`);
    if (!((options.concurrencyPerUser ?? 1) >= 1))
      throw invalid("`concurrencyPerUser` must be at least 1");
  }

  /** Runs until it is stopped or hits an error that is not retryable. All handlers have finished when it returns. */
  async run(): Promise<void> {
    const { signal } = this.#options;
    if (signal?.aborted) return;
    const ended = new Promise<void>((resolve) => {
      this.#end = resolve;
    });
    signal?.addEventListener("abort", this.#advance);
    const release = this.#connection.hold(this.#changed);
    this.#connection.consumers += 1;
    this.#advance();
    await ended;
    this.#connection.consumers -= 1;
    signal?.removeEventListener("abort", this.#advance);
    release();
    if (this.#failure) throw this.#failure;
  }

  get #isStopping(): boolean {
    return !!(this.#failure || this.#options.signal?.aborted);
  }

  /** Aborts the running handlers after a connect, a disconnect or a fatal error, because their leases are lost. */
  readonly #changed = (failure?: unknown): void => {
    this.#failure ??= failure;
    for (const { lost } of this.#running) lost.abort(failure);
    this.#advance();
  };

  /** Starts the next step. Called whenever a poll, an acknowledgement or a handler finishes. */
  readonly #advance = (): void => {
    const { isConnected } = this.#connection;
    const [first] = this.#unacknowledged;
    const free = this.#concurrency - this.#running.size;
    // Acknowledge before polling. Otherwise, handled messages would be redelivered after a lost connection.
    if (isConnected && first) {
      if (!this.#isAcknowledging) void this.#acknowledge(first);
    } else if (this.#isStopping) {
      if (this.#running.size === 0) this.#end();
    } else if (isConnected && free > 0 && !this.#isPolling)
      void this.#poll(free);
  };

  async #poll(free: number): Promise<void> {
    this.#isPolling = true;
    try {
      for (const message of await this.#group.poll<T>(this.#from, free))
        if (this.#isStopping) this.#nack(message, "UNHANDLED");
        else if (this.#hasFreeHandler(message.user)) this.#begin(message);
        else this.#nack(message, `DELAY ${POSTPONED_SECONDS} UNHANDLED`);
    } catch (error) {
      this.#changed(error);
    }
    this.#isPolling = false;
    this.#advance();
  }

  #hasFreeHandler(user: string): boolean {
    const { concurrencyPerUser = Infinity } = this.#options;
    const own = [...this.#running].filter((one) => one.user === user);
    return own.length < concurrencyPerUser;
  }

  async #acknowledge(first: MessagePosition): Promise<void> {
    this.#isAcknowledging = true;
    const positions = this.#unacknowledged.filter(
      (one) =>
        one.partition === first.partition &&
        one.incarnation === first.incarnation,
    );
    const isOver = await this.#group
      .acknowledge(first, positions)
      .catch((error) => {
        this.#changed(error);
        return true;
      });
    if (isOver)
      this.#unacknowledged = this.#unacknowledged.filter(
        (one) => !positions.includes(one),
      );
    this.#isAcknowledging = false;
    this.#advance();
  }

  /**
   * Starts a handler. A handler that is still running for the same queue has lost its lease. It cannot be forced to
   * stop, so the new handler waits for it.
   */
  #begin(message: Message<T>): void {
    const queue = `${message.orderingKey} ${message.user}`;
    const earlier = [...this.#running].filter((other) => other.queue === queue);
    for (const { lost } of earlier) lost.abort();
    const lost = new AbortController();
    const leaseTimer = setInterval(() => {
      if (!lost.signal.aborted)
        this.#group
          .extendLease(message)
          .then((isExtended) => isExtended || lost.abort(), this.#changed);
    }, LEASE_RENEWAL_MS);
    const ended = Promise.all(earlier.map((other) => other.ended))
      .then(() => this.#handle(message, lost.signal))
      .then(() => {
        clearInterval(leaseTimer);
        this.#running.delete(delivery);
        this.#advance();
      });
    const delivery = { queue, user: message.user, lost, ended };
    this.#running.add(delivery);
  }

  async #handle(message: Message<T>, lost: AbortSignal): Promise<void> {
    const interrupted = new AbortController();
    const abort = () => interrupted.abort(lost.reason);
    const event = { ...message, signal: interrupted.signal };
    lost.addEventListener("abort", abort);
    try {
      lost.throwIfAborted();
      await this.#runWhileWanted(event, interrupted);
      // An aborted handler may have returned early, so its message is not acknowledged.
      if (!lost.aborted) this.#unacknowledged.push(message);
    } catch (error) {
      if (lost.aborted) return;
      const chosen = Math.max(Math.ceil(Object(error).delaySeconds), 0);
      const delay =
        chosen >= 0
          ? Math.min(chosen, DELAY_SECONDS_MAX)
          : Math.min(2 ** (message.attempt - 1), BACKOFF_SECONDS_MAX);
      // The name also identifies the class of another entry point.
      if (message.isLastAttempt || Object(error).name === "PermanentError")
        this.#group
          .fail(message, String(Object(error).message ?? error))
          .catch(this.#changed);
      else this.#nack(message, `DELAY ${delay}`);
      const { onError = (thrown) => console.error(thrown) } = this.#options;
      guarded(() => onError(error, event));
    }
  }

  /** Runs the handler. It counts as successful if `runWhile` has no rows, and as failed if that query fails. */
  async #runWhileWanted(
    event: TopicEvent<T>,
    interrupted: AbortController,
  ): Promise<unknown> {
    const { signal } = event;
    const query = this.#options.runWhile?.(event);
    if (!query) return this.#handler(event);
    // Without the hint, each append of the handler to the watched row would come back as an update.
    const sql = `${query[0]}\n/* kalamdb:skip_unchanged */`;
    const live = this.#watch(event.user, sql, query[1]);
    const cancelled = new KalamError({
      code: "CANCELLED",
      message: "`runWhile` has no rows",
    });
    const check = () => {
      if (live.error || (live.status === "live" && !live.rows[0]))
        interrupted.abort(live.error ?? cancelled);
    };
    try {
      live.onRows(check);
      await live.ready(signal);
      check();
      signal.throwIfAborted();
      await this.#handler(event);
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      live.close();
    }
    if (signal.reason !== cancelled) signal.throwIfAborted();
  }

  #nack(position: MessagePosition, clauses: string): void {
    this.#group.nack(position, clauses).catch(this.#changed);
  }
}
