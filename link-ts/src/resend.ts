// Sends an idempotent write again if its response is late, and keeps an unknown outcome from being hidden.
import { resendDelay } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { HttpRequest, RawResponse } from "./failover.js";
import type { Platform } from "./platform.js";
import { UNDECISIVE_STATUSES } from "./retry-rules.js";

/** The history of one write. */
export class WriteAttempts {
  #isUndecided = false;

  /** Records that an attempt without a result may have been executed. */
  markUndecided(): void {
    this.#isUndecided = true;
  }

  /** Returns the error of the whole write for that of its last attempt. The rule is the core's `decides_earlier_attempt`. */
  errorOf(error: unknown): unknown {
    if (!this.#isUndecided || !(error instanceof KalamError)) return error;
    const { outcome, status } = error;
    if (outcome === "final" && status && !UNDECISIVE_STATUSES.includes(status))
      return error;
    return withUnknownOutcome(error);
  }
}

/**
 * Returns the error to report for an HTTP request. A browser resends a request if a reused connection closes, and does
 * not reveal that. A response that rejects a request may therefore follow an attempt that has committed.
 */
export function allowForHiddenResend(
  platform: Platform,
  error: unknown,
): unknown {
  const isRejection =
    error instanceof KalamError &&
    error.outcome === "not_applied" &&
    error.status;
  return platform.resendsPosts && isRejection
    ? withUnknownOutcome(error)
    : error;
}

function withUnknownOutcome(error: KalamError): KalamError {
  const { message, cause } = error;
  return new KalamError({ ...error, message, cause, outcome: "unknown" });
}

/** The idempotent writes of one client that wait for a response. */
export class Resender {
  /** The function that sends another copy, for each write. */
  readonly #writes = new Set<() => void>();
  /** The writes that were in flight when the WebSocket was lost, probably with their own connections. */
  #suspects: (() => void)[] = [];

  disconnected(): void {
    this.#suspects = [...this.#writes];
  }

  connected(): void {
    for (const resend of this.#suspects.splice(0))
      if (this.#writes.has(resend)) resend();
  }

  /** Returns the first result of any copy of a write. The earlier copies continue, so that a slow write is not restarted. */
  async send(
    request: HttpRequest,
    post: (copy: HttpRequest) => Promise<RawResponse>,
  ): Promise<RawResponse> {
    request.signal?.throwIfAborted();
    const copies = new AbortController();
    let count = 0;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let sendCopy = () => {};
    const first = new Promise<RawResponse>((resolve, reject) => {
      sendCopy = () => {
        if (count > 0) request.write?.markUndecided();
        clearTimeout(timer);
        const delayMs = resendDelay(request.body?.length ?? 0, count++);
        timer = setTimeout(sendCopy, delayMs);
        post({ ...request, signal: copies.signal }).then(resolve, reject);
      };
    });
    this.#writes.add(sendCopy);
    sendCopy();
    try {
      return await unlessAborted(first, request.signal);
    } finally {
      clearTimeout(timer);
      this.#writes.delete(sendCopy);
      if (count > 1 || request.signal?.aborted) copies.abort();
    }
  }
}
