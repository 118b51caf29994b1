// The error class, and helpers for cancellation and for calling listeners.
import { TEMPORARY_CODES, UNKNOWN_OUTCOME_CODES } from "./retry-rules.js";
import type { StatementResult } from "./types.js";

/**
 * The constructor argument of {@link KalamError}.
 *
 * @example
 * ```ts
 * throw new KalamError({ code: "INVALID_INPUT", message: "there is no room", hint: "name one" });
 * ```
 */
export interface KalamErrorInit {
  code: string;
  message: string;
  retryable?: boolean;
  outcome?: KalamError["outcome"] | undefined;
  hint?: string | undefined;
  details?: string | undefined;
  status?: number | undefined;
  results?: StatementResult[] | undefined;
  cause?: unknown;
  kind?: string | undefined;
  statement?: number | undefined;
  position?: { line: number; column: number } | undefined;
  row?: number | undefined;
  subject?: string | undefined;
  reason?: string | undefined;
  sqlstate?: string | undefined;
  context?: string | undefined;
  requestId?: string | undefined;
  /** The name that `requestId` has in the server's errors. It takes precedence. */
  request_id?: string | undefined;
}

/** The mark of a {@link KalamError}. Each entry point has its own copy of the class. */
const BRAND = Symbol.for("kalam-link.error");

/**
 * The error that this package throws. The exception is an aborted call, which rejects with the signal's reason.
 *
 * @example
 * ```ts
 * try {
 *   await client.query("SELECT * FROM chat.mesages");
 * } catch (error) {
 *   if (error instanceof KalamError && error.code === "TABLE_NOT_FOUND") {
 *     console.log(error.hint);
 *   }
 * }
 * ```
 */
export class KalamError extends Error {
  /**
   * A server error code such as `TABLE_NOT_FOUND`, or one of the client's own:
   *
   * `UNREACHABLE` means that no server responded, or that the connection was lost before the response.
   *
   * `DISCONNECTED` means that `disconnect()` interrupted `connect()`, that `close()` interrupted `ready()`, or that a
   * transaction lost its connection and was rolled back.
   *
   * `COMMIT_UNKNOWN` means that a transaction or an outbox write may have committed. For a transaction, `cause` has the
   * reason.
   *
   * `UNSUPPORTED` means that WebSocket is unavailable, or WebAssembly is blocked.
   *
   * `PROTOCOL` means that this client version does not understand the response.
   *
   * `UNCLAIMED` means that no worker or route has started a chat's answer.
   *
   * In offline mode, `CANCELLED` reports a cancelled write, `LOCAL_STORAGE` an unusable storage, and `WRITES_LOST` that
   * the server has lost committed writes.
   */
  readonly code: string;
  /**
   * Whether a retry of the same request may succeed. It defaults to true for `CONFLICT` (unless a request id was reused),
   * `RATE_LIMIT_EXCEEDED`, `STORAGE_UNAVAILABLE`, `NOT_LEADER`, `CLUSTER_UNAVAILABLE`, `LEADER_NOT_AVAILABLE`,
   * `SHUTTING_DOWN` and `UNREACHABLE`.
   */
  readonly retryable: boolean;
  /**
   * How a failed write can be retried. After `not_applied`, it has had no effect, and a retry is safe. After `unknown`, it
   * may have committed, so only a retry with the same `requestId` is safe. After `final`, a retry would fail too.
   */
  readonly outcome: "not_applied" | "unknown" | "final";
  /** A suggestion for fixing the error. */
  readonly hint: string | undefined;
  /** Additional information about the error. */
  readonly details: string | undefined;
  /** The HTTP status code, if there was an HTTP response. */
  readonly status: number | undefined;
  /** The results of the statements that succeeded before the failing one. */
  readonly results: StatementResult[];
  /** A more specific cause than `code`, as a PostgreSQL condition name such as `undefined_column`. */
  readonly kind?: string | undefined;
  /** The 1-based number of the failed statement, in a request that has several. */
  readonly statement?: number | undefined;
  /** The 1-based position of a syntax error in the SQL that was sent. */
  readonly position?: { line: number; column: number } | undefined;
  /** The 1-based number of the rejected row among the statement's rows. */
  readonly row?: number | undefined;
  /** The name or value that the error is about, such as a missing column. */
  readonly subject?: string | undefined;
  /** The message without its statement number and position, if it has either. */
  readonly reason?: string | undefined;
  /** The PostgreSQL error code of an error in a routine, such as `P0001`. */
  readonly sqlstate?: string | undefined;
  /** The routine and the line in which the error occurred. */
  readonly context?: string | undefined;
  /**
   * The id with which an administrator finds the failure in `system.failed_statements`. It is unrelated to the `requestId`
   * option of an idempotent write.
   */
  readonly requestId?: string | undefined;

  constructor(init: KalamErrorInit) {
    super(init.message, { cause: init.cause });
    this.name = "KalamError";
    this.code = init.code;
    this.retryable =
      init.retryable ??
      ([...TEMPORARY_CODES, "UNREACHABLE"].includes(init.code) &&
        init.details !== "REQUEST_ID_REUSED");
    this.outcome = init.outcome ?? outcomeOf(init, this.retryable);
    this.hint = init.hint ?? undefined;
    this.details = init.details ?? undefined;
    this.status = init.status;
    this.results = init.results ?? [];
    this.kind = init.kind;
    this.statement = init.statement;
    this.position = init.position;
    this.row = init.row;
    this.subject = init.subject;
    this.reason = init.reason;
    this.sqlstate = init.sqlstate;
    this.context = init.context;
    this.requestId = init.request_id ?? init.requestId;
  }

  /** @internal */
  get [BRAND](): boolean {
    return true;
  }

  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore lint/complexity/noThisInStatic: `this` is the subclass in `value instanceof Subclass`.
    const { prototype } = this;
    return prototype === KalamError.prototype
      ? BRAND in Object(value)
      : Object.prototype.isPrototypeOf.call(prototype, value as object);
  }
}

/** The rule of the core's `Outcome::of_error`. Errors can arise before the core has loaded. */
function outcomeOf(
  { code, results }: KalamErrorInit,
  isRetryable: boolean,
): KalamError["outcome"] {
  if (
    [...UNKNOWN_OUTCOME_CODES, "UNREACHABLE", "COMMIT_UNKNOWN"].includes(code)
  )
    return "unknown";
  if (!isRetryable) return "final";
  return results?.length ? "unknown" : "not_applied";
}

/** Waits for `promise`, or rejects when `signal` is aborted. The work continues, because other callers may share it. */
export function unlessAborted<T>(
  promise: Promise<T>,
  signal: AbortSignal | undefined,
): Promise<T> {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort, { once: true });
    const end = () => signal.removeEventListener("abort", abort);
    promise.then(resolve, reject).then(end);
  });
}

/** Calls a listener. If it throws, the error is rethrown in a microtask so that the other listeners still run. */
export function guarded(listener: () => void): void {
  try {
    listener();
  } catch (cause) {
    queueMicrotask(() => {
      throw cause;
    });
  }
}

/** Throws `error`. This is the default when the application passes no `onError`. */
export function uncaught(error: KalamError): void {
  throw error;
}
