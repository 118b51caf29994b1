// The error with which a handler declines a request.

/**
 * An error that fails an answer for a reason that only its user can fix. The user sees its message. Unlike a
 * `PermanentError`, it is not passed to `onError` or listed in `system.failed_messages`, so it raises no alert.
 *
 * @example
 * ```ts
 * const charge = async ({ db, seq }: ChatRequest) => {
 *   const [paid] = await db.call("ai.charge", [seq]);
 *   if (!paid?.charge) throw new DeclinedError("You have no credits left.");
 * };
 * ```
 */
export class DeclinedError extends Error {
  /** @internal The runner recognises a permanent error by its name, because each entry point has its own classes. */
  override name = "PermanentError";
}
