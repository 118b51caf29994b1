import type { TokenSource } from "./auth.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { Envelope, Http } from "./http.js";
import type { QueryOptions } from "./types.js";
import { toCells } from "./values.js";

/** Error codes that mean that the token was rejected and the statement was not executed. */
const TOKEN_CODES = new Set([
  "TOKEN_EXPIRED",
  "INVALID_SIGNATURE",
  "INVALID_CREDENTIALS",
]);

/** Runs statements over HTTP. If the token is rejected, it gets a new token and retries once. */
export async function runQuery(
  http: Http,
  tokens: TokenSource,
  sql: string,
  params: readonly unknown[] | undefined,
  { signal, namespace, requestId }: QueryOptions,
): Promise<Envelope> {
  signal?.throwIfAborted();
  const body = JSON.stringify({
    sql,
    params: params?.length ? toCells(params) : undefined,
    namespace_id: namespace,
    request_id: requestId,
  });
  const token = await unlessAborted(tokens.get("use"), signal);
  try {
    return await http.sql(body, token, signal);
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
    return http.sql(body, fresh, signal);
  }
}
