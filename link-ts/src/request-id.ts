import { toBase64 } from "./base64.js";

/**
 * Returns a random idempotency key. Browsers resend a POST when a reused connection closes before the response, and the
 * key prevents a duplicate write.
 *
 * `crypto.randomUUID` is not used because it requires a secure context. React Native has no `crypto` unless the app installs
 * one. The time then keeps ids apart even if `Math.random` repeats its sequence after a restart.
 */
export function newRequestId(): string {
  const bytes = new Uint8Array(15);
  if (typeof globalThis.crypto?.getRandomValues === "function")
    return toBase64(crypto.getRandomValues(bytes));
  return (
    toBase64(bytes.map(() => Math.random() * 256)) + Date.now().toString(36)
  );
}
