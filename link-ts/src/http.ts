// SQL, file and authentication requests over HTTP. `failover.ts` chooses the server.
import { fromBase64 } from "./base64.js";
import { typeName } from "./build-statements.js";
import { KalamError } from "./errors.js";
import { type HttpRequest, type RawResponse, Servers } from "./failover.js";
import { newRetryKey } from "./request-id.js";
import { Resender } from "./resend.js";
import { NOT_APPLIED_STATUSES, TEMPORARY_STATUSES } from "./retry-rules.js";
import type { StatementResult } from "./types.js";

/** The response body of `/v1/api/sql`. */
export interface Envelope {
  status: "success" | "error";
  results: StatementResult[];
  took: number;
  /** The JSON text that the envelope was parsed from. */
  text: string;
  /** The envelope's position among the outcomes in `text`, if it is part of a batch. */
  outcome?: number;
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

/** The HTTP response that has an error. */
interface Origin {
  status: number | undefined;
  requestId?: string | undefined;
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

/** Matches an HTTP or WebSocket scheme, or a missing one. It does not match other schemes, paths or an empty string. */
const SCHEME = /^(?:(?:http|ws)(s?):\/\/)?(?!\w+:\/\/|\/|$)/i;

/** Returns the base URL of the HTTP API. Also accepts a WebSocket URL or `host:port`. */
export function httpAddress(url: string): string {
  if (typeof url !== "string")
    throw new KalamError({
      code: "INVALID_INPUT",
      message: `\`url\` must be a string, but is ${typeName(url)}`,
      hint: "if it comes from an environment variable, check that the variable is set",
    });
  return url
    .trim()
    .replace(/\/+$/, "")
    .replace(/\/+v1\/ws$/, "")
    .replace(SCHEME, (_, s = "") => `http${s.toLowerCase()}://`);
}

/** An HTTP client that fails over to the next server when one is unavailable. */
export class Http {
  readonly hasFailover: boolean;
  readonly resender = new Resender();
  readonly #servers: Servers;
  /** The query string of the routes that use cookies. */
  readonly #query: string;
  /** The secret that makes refreshes idempotent. Without it, using a refresh token twice revokes the session. */
  #retryKey: string | undefined;

  /** Creates the client. `bases` must be normalized by {@link httpAddress}. Several need `loadCore`. */
  constructor(
    bases: string[],
    fetch: typeof globalThis.fetch,
    options: { loadCore?: () => Promise<void>; query?: string } = {},
  ) {
    this.hasFailover = bases.length > 1;
    this.#servers = new Servers(bases, fetch, options.loadCore);
    this.#query = options.query ?? "";
  }

  wasReached = (): boolean => this.#servers.wasReached;

  /** Sends a request, and returns the response regardless of its status. */
  post(request: HttpRequest): Promise<RawResponse> {
    if (!request.write) return this.#servers.request(request);
    return this.resender.send(request, (copy) => this.#servers.request(copy));
  }

  async login(user: string, password: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/login",
      body: JSON.stringify({ user, password }),
    });
  }

  async exchange(token: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/exchange",
      token,
    });
  }

  async logout(token?: string): Promise<void> {
    const response = await this.#servers.request({
      path: `/v1/api/auth/logout${this.#query}`,
      token,
      timeoutMs: SIGN_IN_MAX_MS,
    });
    if (response.status !== 200) throw responseError(response);
  }

  /** Refreshes a session. If `token` is omitted, the browser sends the refresh cookie. */
  async refresh(token?: string, retryKey?: string): Promise<LoginResponse> {
    return this.#signIn({
      path: "/v1/api/auth/refresh",
      token,
      body: JSON.stringify({ retry_key: retryKey ?? this.#retryKey }),
    });
  }

  async #signIn(request: HttpRequest): Promise<LoginResponse> {
    const response = await this.#servers.request({
      ...request,
      path: request.path + this.#query,
      timeoutMs: SIGN_IN_MAX_MS,
    });
    const tokens = response.json as Partial<LoginResponse> | undefined;
    if (
      response.status === 200 &&
      tokens?.access_token &&
      tokens.refresh_token
    ) {
      this.#retryKey ??= newRetryKey(tokens.access_token);
      return tokens as LoginResponse;
    }
    throw responseError(response);
  }
}

/** Returns the envelope of a response to SQL, and throws its error if it has one. */
export function envelopeOf(response: RawResponse): Envelope {
  const envelope = response.json as Partial<Envelope> | undefined;
  if (envelope?.status !== "success" || !envelope.results)
    throw errorOf(response);
  return checkEnvelope({ ...envelope, text: response.text } as Envelope);
}

/** Returns the error of a route whose errors have the SQL envelope. */
export function errorOf(response: RawResponse): KalamError {
  const { error, results } = (response.json ?? {}) as Partial<Envelope>;
  results?.forEach(decodeBytes);
  return error?.code
    ? toError(error, response, results)
    : responseError(response);
}

/** Decodes the results of a response, and throws its error if it has one. */
export function checkEnvelope(envelope: Envelope, origin?: Origin): Envelope {
  envelope.results?.forEach(decodeBytes);
  if (envelope.error) throw toError(envelope.error, origin, envelope.results);
  return envelope;
}

/** Converts base64 BYTES values to arrays of numbers, which is the form that applications expect in `results`. */
function decodeBytes({ schema = [], rows = [] }: StatementResult): void {
  for (const { data_type, index } of schema)
    if (data_type === "Bytes")
      for (const row of rows)
        if (typeof row[index] === "string")
          row[index] = Array.from(fromBase64(row[index]));
}

/** Converts a server error to a {@link KalamError}. */
export function toError(
  error: NonNullable<Envelope["error"]>,
  origin?: Origin,
  results?: StatementResult[],
): KalamError {
  return new KalamError({
    ...error,
    details: error.details ?? undefined,
    results,
    status: origin?.status,
    requestId: origin?.requestId,
  });
}

/** Builds the error for a response that has no SQL envelope: a rejected request, or a response from a proxy. */
export function responseError(response: RawResponse): KalamError {
  const { status, text, json, requestId } = response;
  const { error, message } = (json ?? {}) as ErrorBody;
  const isRejection = status === UNAUTHORIZED && error === "unauthorized";
  // Any other 401 comes from a gateway, and says nothing about the credentials.
  const retryable =
    (status === UNAUTHORIZED && !isRejection) ||
    TEMPORARY_STATUSES.some(([min, max]) => status >= min && status <= max);
  if (typeof error === "string" && typeof message === "string")
    return new KalamError({
      code: isRejection ? "INVALID_CREDENTIALS" : error.toUpperCase(),
      message,
      retryable,
      status,
      requestId,
    });
  return new KalamError({
    code: "PROTOCOL",
    message: `unexpected response with status ${status}: ${text.slice(0, SHOWN_CHARS_MAX)}`,
    retryable,
    outcome: NOT_APPLIED_STATUSES.includes(status)
      ? "not_applied"
      : status >= 300 && status < 500 && status !== 408
        ? "final"
        : "unknown",
    status,
  });
}

/** Ignores the server's rejection of a token, and rethrows every other error. */
export function ignoreUnauthorized(error: KalamError): undefined {
  if (error.code !== "INVALID_CREDENTIALS") throw error;
}
