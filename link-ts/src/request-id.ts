import { toBase64 } from "./base64.js";

/**
 * Returns a random idempotency key. Browsers resend a POST when a reused connection closes before the response, and the
 * key prevents a duplicate write.
 *
 * `crypto.randomUUID` is not used because it requires a secure context. React Native has no `crypto` unless the app installs
 * one, but Expo has a secure generator. Without either, the time keeps ids apart even if `Math.random` repeats its sequence
 * after a restart.
 */
export function newRequestId(): string {
  const bytes = new Uint8Array(15);
  if (typeof globalThis.crypto?.getRandomValues === "function")
    return toBase64(crypto.getRandomValues(bytes));
  return (
    (globalThis as { expo?: { uuidv4?(): string } }).expo?.uuidv4?.() ??
    toBase64(bytes.map(() => Math.random() * 256)) + Date.now().toString(36)
  );
}

/**
 * Returns the secret that makes a session's refreshes idempotent. A request id can be predictable, so the key also has 128
 * bits of the first access token's signature. The thief of a refresh token cannot compute them.
 */
export function newRetryKey(accessToken: string): string {
  return newRequestId() + accessToken.slice(-22);
}
