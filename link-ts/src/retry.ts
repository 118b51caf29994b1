// Repeats a write until it has an outcome, for the integrations that write in the background.
import type { KalamClient } from "./client.js";
import { retryDelay } from "./core.js";
import {
  DELAY_FIRST_MS,
  DELAY_MAX_MS,
  UNLIMITED_ATTEMPTS,
} from "./core-host.js";
import { KalamError } from "./errors.js";
import { newRequestId } from "./request-id.js";
import type { QueryAnswer } from "./types.js";

/** Retries a write under one request id while its error is retryable. A reconnect cuts the current delay short. */
export async function writeWithRetry(
  client: KalamClient,
  sql: string,
  params: readonly unknown[],
  checkUser: () => void,
): Promise<QueryAnswer> {
  checkUser();
  const options = { requestId: newRequestId(), ordered: false, checkUser };
  for (let failures = 0; ; failures += 1) {
    try {
      return await client.query(sql, params, options);
    } catch (error) {
      if (!(error instanceof KalamError && error.retryable)) throw error;
    }
    await new Promise<void>((resolve) => {
      const wake = () => {
        clearTimeout(timer);
        removeListener();
        resolve();
      };
      const timer = setTimeout(
        wake,
        retryDelay(DELAY_FIRST_MS, DELAY_MAX_MS, UNLIMITED_ATTEMPTS, failures),
      );
      const removeListener = client.onConnect(wake);
    });
  }
}
