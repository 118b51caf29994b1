import { type KalamClient, KalamError, type QueryAnswer } from "kalam-link";
import { newRequestId } from "./request-id.js";

const DELAY_FIRST_MS = 500;
const DELAY_MAX_MS = 30_000;

/** Sends a write until the server has stored it, once, or refused it for good. A new connection ends each delay. */
export async function writePatiently(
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
        ignore();
        resolve();
      };
      const timer = setTimeout(wake, delay);
      const ignore = client.onConnect(wake);
    });
  }
}
