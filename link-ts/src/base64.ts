/**
 * Decodes base64, natively where possible. The fallback loop runs before the JIT has compiled it, and is about 12 times
 * slower.
 */
export function fromBase64(text: string): Uint8Array<ArrayBuffer> {
  const engine = Uint8Array as {
    fromBase64?: (text: string) => Uint8Array<ArrayBuffer>;
  };
  if (engine.fromBase64) return engine.fromBase64(text);
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < bytes.length; i += 1) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/** A chunk size that stays below the engine's limit on function arguments. */
const CHUNK_BYTES = 8192;

export function toBase64(bytes: Uint8Array): string {
  let binary = "";
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
    binary += String.fromCharCode(...bytes.subarray(at, at + CHUNK_BYTES));
  return btoa(binary);
}

/** Returns the unverified claims of a JWT, or `undefined` for another token. Text beyond ASCII is not decoded. */
export function claimsOf(token = ""): Record<string, unknown> | undefined {
  const claims = token.split(".")[1] ?? "";
  try {
    return JSON.parse(atob(claims.replaceAll("-", "+").replaceAll("_", "/")));
  } catch {
    return undefined;
  }
}
