import { type KalamClient, KalamError, type QueryAnswer } from "kalam-link";
import { newRequestId } from "./request-id.js";

const DELAY_FIRST_MS = 500;
const DELAY_MAX_MS = 30_000;

/**
 * Retries a write under one request id until it succeeds or fails with an error that is not retryable. A reconnect cuts
 * the current delay short.
 */
export async function writeWithRetry(
  client: KalamClient,
  sql: string,
  params: readonly unknown[],
): Promise<QueryAnswer> {
  const requestId = newRequestId();
  for (
    let delay = DELAY_FIRST_MS;
    ;
    delay = Math.min(2 * delay, DELAY_MAX_MS)
  ) {
    try {
      return await client.query(sql, params, { requestId });
    } catch (error) {
      if (!(error instanceof KalamError && error.retryable)) throw error;
    }
    await new Promise<void>((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        removeListener();
        resolve();
      };
      const timer = setTimeout(wake, delay);
      const removeListener = client.onConnect(wake);
    });
  }
}
