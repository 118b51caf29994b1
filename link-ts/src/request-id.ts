import { toBase64 } from "./base64.js";

/**
 * Returns a random idempotency key. Browsers resend a POST when a reused connection closes before the response, and the
 * key prevents a duplicate write.
 *
 * `crypto.randomUUID` is not used because it requires a secure context.
 */
export function newRequestId(): string {
  return toBase64(crypto.getRandomValues(new Uint8Array(15)));
}
