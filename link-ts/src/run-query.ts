// Sends statements over HTTP without waiting for earlier writes. `write-queues.ts` sends ordered writes.
import { isIdempotentWrite, isRepeatable } from "./core.js";
import { type Envelope, envelopeOf, type Http } from "./http.js";
import { newRequestId } from "./request-id.js";
import { WriteAttempts } from "./resend.js";
import type { TokenSource } from "./tokens.js";
import type { QueryOptions } from "./types.js";

/** Returns the body of a request to `/v1/api/sql`. `params` is JSON text. */
export function requestBody(
  sql: string,
  params: string | undefined,
  options: QueryOptions,
): string {
  const body = JSON.stringify({
    sql,
    namespace_id: options.namespace,
    request_id: options.requestId,
    max_staleness_ms: options.maxStalenessMs,
  });
  return params ? `${body.slice(0, -1)},"params":${params}}` : body;
}

/** Runs statements. The core must be loaded. */
export async function runQuery(
  http: Http,
  tokens: TokenSource,
  sql: string,
  params: string | undefined,
  options: QueryOptions,
): Promise<Envelope> {
  const { signal, requestId } = options;
  const isSentOnce = !(http.hasFailover && isRepeatable(sql));
  const id = isSentOnce ? requestId : (requestId ?? newRequestId());
  const body = requestBody(
    sql,
    params,
    id ? { ...options, requestId: id } : options,
  );
  const write = id && isIdempotentWrite(sql) ? new WriteAttempts() : undefined;
  const request = { path: "/v1/api/sql", body, signal, isSentOnce, write };
  const send = (token: string | undefined) => {
    options.checkUser?.();
    return http.post({ ...request, token });
  };
  try {
    return envelopeOf(await tokens.send(send, signal));
  } catch (error) {
    throw write ? write.errorOf(error) : error;
  }
}
