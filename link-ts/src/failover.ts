// Sends an HTTP request to the servers in turn. The rules are those of `link-core/src/http/failover.rs`. They are
// repeated here because a sign-in starts before the core is loaded.
import { KalamError, unlessAborted } from "./errors.js";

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
  json?:
    | { error?: { code?: string }; message?: unknown; results?: unknown[] }
    | undefined;
}

/** The interval between health checks of a server that has not responded to a request yet. */
const HEALTH_CHECK_INTERVAL_MS = 2_000;
const HEALTH_CHECK_TIMEOUT_MS = 3_000;
/** The time after which a request no longer waits for the cluster to elect a leader. */
const RETRY_MS_MAX = 30_000;
/** The pause after every server has been tried. */
const PAUSE_MS = 250;

/** The error codes of a statement that was not executed, and that another server may accept. */
const REJECTED = ["LEADER_NOT_AVAILABLE", "NOT_LEADER", "SHUTTING_DOWN"];

/** The error codes that Node reports when it cannot connect. */
const UNSENT =
  /^(E(CONNREFUSED|HOSTUNREACH|NETUNREACH|TIMEDOUT|NOTFOUND|AI_AGAIN)|UND_ERR_CONNECT_TIMEOUT)$/;

/** The servers of one database. */
export class Servers {
  readonly #bases: string[];
  readonly #fetch: typeof fetch;
  /** The index of the server that the next request tries first. */
  #preferred = 0;

  constructor(bases: string[], fetch: typeof globalThis.fetch) {
    this.#bases = bases;
    this.#fetch = fetch;
  }

  /** Sends a request. It rejects only if it is aborted, or if it ends without a response. */
  async request(request: HttpRequest): Promise<RawResponse> {
    const { signal, isSentOnce } = request;
    const count = this.#bases.length;
    const deadline = Date.now() + RETRY_MS_MAX;
    let index = this.#preferred;
    // Whether a server has responded in the current round, which is one attempt per server.
    let hasResponse = false;
    // The last attempt that may have been executed. A later rejection must not hide it.
    let undecided: RawResponse | KalamError | undefined;
    for (let attempts = 1; ; attempts += 1) {
      const base = this.#bases[index] as string;
      const isLast = !(attempts % count);
      const hasAlternative = hasResponse || !isLast;
      let result: RawResponse | KalamError;
      let isUndecided = false;
      try {
        if (isSentOnce && hasAlternative) await this.#checkHealth(base);
        signal?.throwIfAborted();
        isUndecided = true;
        result = await this.#attempt(base, request, hasAlternative);
        if (!isUnavailable(result)) return result;
        isUndecided = !isRejected(result);
        hasResponse = true;
      } catch (cause) {
        signal?.throwIfAborted();
        isUndecided &&= !isUnsent(cause);
        result = new KalamError({
          code: "UNREACHABLE",
          message: `could not reach ${this.#bases.join(", ")}`,
          cause,
        });
      }
      index = (index + 1) % count;
      this.#preferred = index;
      if (isUndecided) undecided = result;
      if (
        count < 2 ||
        (isUndecided && isSentOnce) ||
        (isLast && (!hasResponse || Date.now() > deadline))
      ) {
        result = undecided ?? result;
        if (result instanceof KalamError) throw result;
        return result;
      }
      if (isLast) {
        hasResponse = false;
        await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
      }
    }
  }

  /** Sends the request to one server. If `isWatched`, it is abandoned when the server stops responding. */
  async #attempt(
    base: string,
    request: HttpRequest,
    isWatched: boolean,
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
    if (!isWatched) return this.#send(base, request, init);
    const attempt = new AbortController();
    // The body of a download outlives this call, and must remain abortable.
    init.signal =
      request.isDownload && limit
        ? AbortSignal.any([attempt.signal, limit])
        : attempt.signal;
    const watchdog = setInterval(() => {
      const timeout = AbortSignal.timeout(HEALTH_CHECK_TIMEOUT_MS);
      // Only a timeout counts: a server that is shutting down refuses connections, but finishes the requests in flight.
      this.#checkHealth(base, timeout).catch(
        () => timeout.aborted && attempt.abort(timeout.reason),
      );
    }, HEALTH_CHECK_INTERVAL_MS);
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
  #checkHealth(
    base: string,
    signal = AbortSignal.timeout(HEALTH_CHECK_TIMEOUT_MS),
  ): Promise<unknown> {
    return this.#send(base, { path: "/v1/api/healthcheck" }, { signal });
  }

  async #send(
    base: string,
    request: HttpRequest,
    init: RequestInit,
  ): Promise<RawResponse> {
    const send = request.fetch ?? this.#fetch;
    const response = await send(base + request.path, init);
    const { status } = response;
    if (request.isDownload && status === 200)
      return { base, status, text: "", unread: response };
    const text = await response.text();
    return { base, status, text, json: parse(text) };
  }
}

function parse(text: string): RawResponse["json"] {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Returns whether a node, or a proxy in front of it, has failed in a way that another node may not. */
function isUnavailable({ status, json }: RawResponse): boolean {
  const code = json?.error?.code;
  return (
    status >= 502 &&
    status <= 504 &&
    (!code || code === "CLUSTER_UNAVAILABLE" || REJECTED.includes(code))
  );
}

/** Returns whether the server has responded that it executed nothing. */
function isRejected({ json }: RawResponse): boolean {
  return REJECTED.includes(json?.error?.code ?? "") && !json?.results?.length;
}

/** Returns whether the request is known not to have been sent. Browsers do not reveal that. */
function isUnsent(error: unknown): boolean {
  const { cause } = (error ?? {}) as { cause?: Record<string, string> };
  // An established connection can fail with some of the same codes.
  const isOpen = cause?.syscall === "read" || cause?.syscall === "write";
  return UNSENT.test(cause?.code ?? "") && !isOpen;
}
