// Marks the rows that have patches.

const SHARED = Symbol.for("kalam-link.pending");

/** Returns the rows with patches. Each entry point has its own copy of this module, and they must share one set. */
export function pendingRows(): WeakSet<object> {
  const scope = globalThis as { [SHARED]?: WeakSet<object> };
  scope[SHARED] ??= new WeakSet();
  return scope[SHARED];
}

/**
 * Returns whether a row of an optimistic query has changes that the server has not confirmed.
 *
 * @example
 * ```ts
 * const label = (message: Message) => (isPending(message) ? "sending…" : "sent");
 * ```
 */
export function isPending(row: object): boolean {
  return pendingRows().has(row);
}
