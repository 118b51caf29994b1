// The HTTP transport: SQL and authentication requests, with failover between servers.
import { fromBase64 } from "./base64.js";
import { KalamError } from "./errors.js";
import type { StatementResult } from "./types.js";

/** The response body of `/v1/api/sql`. */
export interface Envelope {
  status: "success" | "error";
  results: StatementResult[];
  took: number;
  /** The JSON text that the envelope was parsed from. */
  text: string;
  error?: {
    code: string;
    message: string;
    details?: string | null;
    hint?: string;
  };
}

export interface LoginResponse {
  user: { id: string; role: string };
  expires_at: string;
  access_token: string;
  refresh_token: string;
}

interface PostRequest {
  path: string;
  body?: string;
  token?: string | undefined;
  signal?: AbortSignal | undefined;
  /** The timeout per server. */
  timeoutMs?: number;
  /** Returns whether the request may be retried on another server after this error. */
  canRetry: (error: unknown) => boolean;
}

interface ErrorBody {
  error?: unknown;
  message?: unknown;
}

// Enough characters to recognize an unexpected response, such as a proxy's error page.
const SHOWN_CHARS_MAX = 200;

// The sign-in timeout. Queries and live queries are blocked while a sign-in is in flight.
const SIGN_IN_MAX_MS = 10_000;

const UNAUTHORIZED = 401;
const TOO_MANY_REQUESTS = 429;
const SERVER_ERRORS = 500;

/** Matches an HTTP or WebSocket scheme, or a missing one. It does not match other schemes, paths or an empty string. */
const SCHEME = /^(?:(?:http|ws)(s?):\/\/)?(?!\w+:\/\/|\/|$)/i;

/** Returns the base URL of the HTTP API. Also accepts a WebSocket URL or `host:port`. */
export function httpAddress(url: string): string {
  return url
    .trim()
    .replace(/\/+$/, "")
    .replace(/\/+v1\/ws$/, "")
    .replace(SCHEME, (_, s = "") => `http${s.toLowerCase()}://`);
}

/** An HTTP client that fails over to the next server when one is unreachable. */
export class Http {
  readonly #bases: string[];
  readonly #fetch: typeof fetch;
  #current = 0;

  /** Creates the client. `bases` must be normalized by {@link httpAddress}. */
  constructor(bases: string[], fetch: typeof globalThis.fetch) {
    this.#bases = bases;
    this.#fetch = fetch;
  }

  async sql(
    body: string,
    token: string | undefined,
    signal?: AbortSignal,
  ): Promise<Envelope> {
    const response = await this.#post({
      path: "/v1/api/sql",
      body,
      token,
      signal,
      canRetry: isUnsent,
    });
    const envelope = response.json as Partial<Envelope> | undefined;
    envelope?.results?.forEach(decodeBytes);
    if (envelope?.status === "success" && envelope.results)
      return { ...envelope, text: response.text } as Envelope;
    if (envelope?.status === "error" && envelope.error)
      throw toError(envelope.error, response.status, envelope.results);
    throw responseError(response);
  }

  async login(user: string, password: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/login",
      body: JSON.stringify({ user, password }),
      // Signing in twice is harmless, and browsers do not reveal whether a request was sent.
      canRetry: () => true,
    });
  }

  async exchange(token: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/exchange",
      token,
      canRetry: () => true,
    });
  }

  async logout(token?: string): Promise<void> {
    const response = await this.#post({
      path: "/v1/api/auth/logout",
      token,
      canRetry: isUnsent,
    });
    if (response.status !== 200) throw responseError(response);
  }

  /** Refreshes a session. If `token` is omitted, the browser sends the refresh cookie. */
  async refresh(token?: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/refresh",
      token,
      // Using a refresh token twice revokes the whole session.
      canRetry: isUnsent,
    });
  }

  async #signIn(request: PostRequest): Promise<LoginResponse> {
    const response = await this.#post({
      ...request,
      timeoutMs: SIGN_IN_MAX_MS,
    });
    const tokens = response.json as Partial<LoginResponse> | undefined;
    if (response.status === 200 && tokens?.access_token && tokens.refresh_token)
      return tokens as LoginResponse;
    throw responseError(response);
  }

  async #post(request: PostRequest): Promise<RawResponse> {
    const { path, body, token, signal, timeoutMs, canRetry } = request;
    const headers: Record<string, string> = {
      accept: "application/json; bytes=base64",
    };
    if (body !== undefined) headers["content-type"] = "application/json";
    if (token !== undefined) headers.authorization = `Bearer ${token}`;
    const init: RequestInit = { method: "POST", headers };
    if (body !== undefined) init.body = body;
    if (signal) init.signal = signal;
    let failure: unknown;
    for (let tried = 0; tried < this.#bases.length; tried += 1) {
      const base = this.#bases[this.#current % this.#bases.length];
      if (timeoutMs !== undefined) init.signal = AbortSignal.timeout(timeoutMs);
      try {
        const { status, text } = await this.#send(`${base}${path}`, init);
        return { status, text, json: parse(text) };
      } catch (error) {
        if (signal?.aborted) throw signal.reason;
        failure = error;
        this.#current += 1;
        if (!canRetry(error)) break;
      }
    }
    throw this.#unreachable(failure);
  }

  #unreachable(cause: unknown): KalamError {
    return new KalamError({
      code: "UNREACHABLE",
      message: `could not reach ${this.#bases.join(", ")}`,
      cause,
    });
  }

  async #send(url: string, init: RequestInit) {
    const send = this.#fetch;
    const response = await send(url, init);
    return { status: response.status, text: await response.text() };
  }
}

interface RawResponse {
  status: number;
  text: string;
  json: unknown;
}

/** Converts base64 BYTES values to arrays of numbers, which is the form that applications expect in `results`. */
function decodeBytes({ schema = [], rows = [] }: StatementResult): void {
  for (const { data_type, index } of schema)
    if (data_type === "Bytes")
      for (const row of rows)
        if (typeof row[index] === "string")
          row[index] = Array.from(fromBase64(row[index]));
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** The error codes that Node reports when it cannot connect. */
const UNSENT = new Set<unknown>([
  "ECONNREFUSED",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "ETIMEDOUT",
  "ENOTFOUND",
  "EAI_AGAIN",
  "UND_ERR_CONNECT_TIMEOUT",
]);

/** Returns whether the request is known not to have been sent. Once connected, the server may have executed it. */
function isUnsent(error: unknown): boolean {
  const { cause } = (error ?? {}) as { cause?: Record<string, unknown> };
  // An established connection can fail with some of the same codes.
  const isOpen = cause?.syscall === "read" || cause?.syscall === "write";
  return UNSENT.has(cause?.code) && !isOpen;
}

/** Converts a server error to a {@link KalamError}. */
export function toError(
  error: NonNullable<Envelope["error"]>,
  status?: number,
  results?: StatementResult[],
): KalamError {
  return new KalamError({
    code: error.code,
    message: error.message,
    hint: error.hint,
    details: error.details ?? undefined,
    results,
    status,
  });
}

/** Builds the error for a response that has no SQL envelope: a rejected request, or a response from a proxy. */
function responseError({ status, text, json }: RawResponse): KalamError {
  const { error, message } = (json ?? {}) as ErrorBody;
  if (typeof error === "string" && typeof message === "string")
    return new KalamError({
      code:
        status === UNAUTHORIZED ? "INVALID_CREDENTIALS" : error.toUpperCase(),
      message,
      retryable: status === TOO_MANY_REQUESTS || status >= SERVER_ERRORS,
      status,
    });
  return new KalamError({
    code: "PROTOCOL",
    message: `unexpected response with status ${status}: ${text.slice(0, SHOWN_CHARS_MAX)}`,
    retryable: status >= SERVER_ERRORS,
    status,
  });
}
