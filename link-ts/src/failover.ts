// Sends an HTTP request to the servers in turn, as the core's `Failover` decides.
import { Failover } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { WriteAttempts } from "./resend.js";
import { HINT_PAUSE_MS } from "./retry-rules.js";

export interface HttpRequest {
  /** Defaults to POST. */
  method?: "GET";
  path: string;
  /** JSON text, or an Arrow IPC stream. */
  body?: string | Uint8Array;
  token?: string | undefined;
  signal?: AbortSignal | undefined;
  /** The timeout per server. */
  timeoutMs?: number;
  /** Whether the request must not be sent again once a server may have executed it. */
  isSentOnce?: boolean;
  /** Marks an idempotent write, which is sent again if its response is late. */
  write?: Pick<WriteAttempts, "markUndecided"> | undefined;
  /** Sends each attempt in place of the client's `fetch`, to add a body that is not JSON. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
  /** Whether the caller reads the body of a successful response. */
  isDownload?: boolean;
}

export interface RawResponse {
  /** The URL of the server that responded. */
  base: string;
  /** The response to a successful download. `text` is then empty. */
  unread?: Response;
  status: number;
  text: string;
  json?: object | undefined;
  /** The `X-Request-ID` header. */
  requestId?: string | undefined;
}

/** The error codes that Node reports when it cannot connect. */
const UNSENT =
  /^(E(CONNREFUSED|HOSTUNREACH|NETUNREACH|TIMEDOUT|NOTFOUND|AI_AGAIN)|UND_ERR_CONNECT_TIMEOUT)$/;

/** The servers of one database. */
export class Servers {
  /** Whether any server has responded, which tells an outage from a wrong URL. */
  wasReached = false;
  readonly #bases: string[];
  readonly #fetch: typeof fetch;
  readonly #loadCore: (() => Promise<void>) | undefined;
  /** The index of the server that the next request tries first. */
  #preferred = 0;
  /** The time at which a server last failed. */
  #failedAt = 0;

  /** Creates the transport. With several servers, it needs the core. */
  constructor(
    bases: string[],
    fetch: typeof globalThis.fetch,
    loadCore?: () => Promise<void>,
  ) {
    this.#loadCore = loadCore;
    this.#bases = bases;
    this.#fetch = fetch;
  }

  /** Sends a request. It rejects only if it is aborted, or if it ends without a response. */
  async request(request: HttpRequest): Promise<RawResponse> {
    const count = this.#bases.length;
    if (count > 1) await this.#loadCore?.();
    const first = this.#preferred;
    const failover =
      count > 1
        ? new Failover(count, first, !request.isSentOnce, Date.now())
        : undefined;
    const results: (RawResponse | KalamError)[] = [];
    try {
      for (;;) {
        const index = failover?.server() ?? 0;
        const base = this.#bases[index] as string;
        const result = await this.#try(base, request, failover);
        results.push(result);
        const isFailure = result instanceof KalamError;
        const pauseMs = isFailure
          ? failover?.recordFailure(result.outcome === "unknown", Date.now())
          : failover?.recordResponse(
              result.status,
              // A successful response can be large, and the core does not read it.
              result.status === 200 ? "" : result.text,
              Date.now(),
            );
        if (failover?.isUndecided()) request.write?.markUndecided();
        const next = failover?.server() ?? 0;
        // The rule of the core's `PreferredServer::record`.
        if (
          next === index
            ? index !== first
            : index === this.#preferred && (isFailure || request.isSentOnce)
        ) {
          this.#preferred = next;
          this.#failedAt = Date.now();
        }
        if (pauseMs === undefined) {
          const final = results[failover?.finalAttempt() ?? 0];
          if (final instanceof KalamError) throw final;
          return final as RawResponse;
        }
        if (pauseMs > 0)
          await new Promise((resolve) => setTimeout(resolve, pauseMs));
      }
    } finally {
      failover?.free();
    }
  }

  /** Makes one attempt, and returns its response or its error. */
  async #try(
    base: string,
    request: HttpRequest,
    failover: Failover | undefined,
  ): Promise<RawResponse | KalamError> {
    let mayBeSent = false;
    try {
      if (failover?.needsHealthCheck())
        await this.#checkHealth(
          base,
          AbortSignal.timeout(failover.checkTimeout()),
        );
      request.signal?.throwIfAborted();
      mayBeSent = true;
      return await this.#attempt(base, request, failover);
    } catch (cause) {
      request.signal?.throwIfAborted();
      return new KalamError({
        code: "UNREACHABLE",
        message: `could not reach ${this.#bases.join(", ")}`,
        outcome: mayBeSent && !isUnsent(cause) ? "unknown" : "not_applied",
        cause,
      });
    }
  }

  /** Sends the request to one server, and abandons it if `failover` watches the server and that stops responding. */
  async #attempt(
    base: string,
    request: HttpRequest,
    failover: Failover | undefined,
  ): Promise<RawResponse> {
    const { method = "POST", body, token, signal, timeoutMs } = request;
    const headers: Record<string, string> = {
      accept: "application/json; bytes=base64",
    };
    const init: RequestInit = { method, headers };
    if (token !== undefined) headers.authorization = `Bearer ${token}`;
    if (body !== undefined) {
      headers["content-type"] =
        typeof body === "string"
          ? "application/json"
          : "application/vnd.apache.arrow.stream";
      init.body = body as BodyInit;
    }
    const limit = timeoutMs ? AbortSignal.timeout(timeoutMs) : signal;
    if (limit) init.signal = limit;
    const intervalMs = failover?.checkInterval();
    if (!failover || !intervalMs) return this.#send(base, request, init);
    const attempt = new AbortController();
    // The body of a download outlives this call, and must remain abortable.
    init.signal =
      request.isDownload && limit
        ? AbortSignal.any([attempt.signal, limit])
        : attempt.signal;
    const watchdog = setInterval(() => {
      const timeout = AbortSignal.timeout(failover.checkTimeout());
      // Only a timeout counts: a server that is shutting down refuses connections, but finishes the requests in flight.
      this.#checkHealth(base, timeout).catch(
        () => timeout.aborted && attempt.abort(timeout.reason),
      );
    }, intervalMs);
    try {
      return await unlessAborted(this.#send(base, request, init), limit);
    } catch (error) {
      attempt.abort();
      throw error;
    } finally {
      clearInterval(watchdog);
    }
  }

  /** Resolves if the server responds at all. */
  #checkHealth(base: string, signal: AbortSignal): Promise<unknown> {
    return this.#send(base, { path: "/v1/api/healthcheck" }, { signal });
  }

  async #send(
    base: string,
    request: HttpRequest,
    init: RequestInit,
  ): Promise<RawResponse> {
    const send = request.fetch ?? this.#fetch;
    const response = await send(base + request.path, init);
    this.wasReached = true;
    const { status, headers } = response;
    // Only a URL of the application is followed, because requests carry credentials. A custom `fetch` may return no headers.
    const leader = this.#bases.indexOf(headers?.get("kalamdb-leader") ?? "");
    if (leader >= 0 && Date.now() >= this.#failedAt + HINT_PAUSE_MS)
      this.#preferred = leader;
    if (request.isDownload && status === 200)
      return { base, status, text: "", unread: response };
    const text = await response.text();
    const requestId = headers?.get("x-request-id") ?? undefined;
    return { base, status, text, json: parse(text), requestId };
  }
}

export function parse(text: string): RawResponse["json"] {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Returns whether the request is known not to have been sent. Browsers do not reveal that. */
function isUnsent(error: unknown): boolean {
  const { cause } = (error ?? {}) as { cause?: Record<string, string> };
  // An established connection can fail with some of the same codes.
  const isOpen = cause?.syscall === "read" || cause?.syscall === "write";
  return UNSENT.test(cause?.code ?? "") && !isOpen;
}
