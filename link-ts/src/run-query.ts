import type { TokenSource } from "./auth.js";
import { statementBounds } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { Envelope, Http } from "./http.js";
import { newRequestId } from "./request-id.js";
import type { QueryOptions } from "./types.js";
import { toCells } from "./values.js";

/** Error codes that mean that the token was rejected and the statement was not executed. */
const TOKEN_CODES = new Set([
  "TOKEN_EXPIRED",
  "INVALID_SIGNATURE",
  "INVALID_CREDENTIALS",
]);

/** Matches the start of a statement that only reads, or that a request id makes idempotent. */
const IDEMPOTENT =
  /^(execute[^'(]*('[^']*')*\s*\(\s*)?(select|with|show|describe|explain|use|insert|update|delete|truncate|begin|commit|rollback)\b/i;

/** Runs statements over HTTP. The core must be loaded. */
export async function runQuery(
  http: Http,
  tokens: TokenSource,
  sql: string,
  params: readonly unknown[] | undefined,
  { signal, namespace, requestId, maxStalenessMs }: QueryOptions,
): Promise<Envelope> {
  signal?.throwIfAborted();
  const isIdempotent =
    http.hasFailover &&
    statementBounds(sql).every(
      (at, index) => index % 2 || IDEMPOTENT.test(sql.slice(at)),
    );
  const body = JSON.stringify({
    sql,
    params: params?.length ? toCells(params) : undefined,
    namespace_id: namespace,
    request_id: requestId ?? (isIdempotent ? newRequestId() : undefined),
    max_staleness_ms: maxStalenessMs,
  });
  return withToken(tokens, signal, (token) =>
    http.sql(body, token, signal, isIdempotent),
  );
}

/** Sends a request with the current token. If the token is rejected, it gets a new token and retries once. */
export async function withToken<T>(
  tokens: TokenSource,
  signal: AbortSignal | undefined,
  send: (token: string | undefined) => Promise<T>,
): Promise<T> {
  const token = await unlessAborted(tokens.get("use"), signal);
  try {
    return await send(token);
  } catch (error) {
    if (
      token === undefined ||
      !(error instanceof KalamError) ||
      error.status !== 401 ||
      !TOKEN_CODES.has(error.code)
    )
      throw error;
    const renewing = tokens.get("refused", token).catch(() => undefined);
    const fresh = await unlessAborted(renewing, signal);
    if (fresh === undefined) throw error;
    return send(fresh);
  }
}
