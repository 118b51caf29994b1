// Decides whether and when a failed attempt is repeated.
import { KalamError } from "../errors.js";

/** The longest `Retry-After` that a request waits for. Its conversation is blocked meanwhile, even after Stop. */
const RETRY_SECONDS_MAX = 30;

export function isRetryable(error: unknown): boolean {
  return !isPermanent(error) && !(retryAfter(error) > RETRY_SECONDS_MAX);
}

/** Returns the seconds of a provider's `Retry-After`, which can also be a date. Without the header, it returns `NaN`. */
export function retryAfter(error: unknown): number {
  const header = lastOf(error).responseHeaders?.["retry-after"];
  if (!header) return Number.NaN;
  return Number.isNaN(Number(header))
    ? Math.max((Date.parse(header) - Date.now()) / 1_000, 0)
    : Number(header);
}

function isPermanent(error: unknown): boolean {
  if (error instanceof KalamError) return !error.retryable;
  const { name, isRetryable, statusCode } = lastOf(error);
  // An error within a response is marked as not retryable if its status is 200 or unknown.
  return (
    name === "PermanentError" || (isRetryable === false && statusCode >= 400)
  );
}

/** Returns the provider's error, which the AI SDK wraps if it has retried the call. */
function lastOf(error: unknown) {
  return Object(Object(error).lastError ?? error);
}
