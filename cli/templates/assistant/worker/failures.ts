// Explains a failed answer to its user, and refunds it.
import { APICallError } from "ai";
import { KalamError, PermanentError } from "kalam-link";
import { type ChatRequest, DeclinedError } from "kalam-link/ai";

export const TOO_LONG = "This question is too long for the model.";

/** Providers share no error code for a prompt that exceeds the context. */
export function isTooLong(error: unknown): boolean {
  return (
    APICallError.isInstance(error) &&
    !error.isRetryable &&
    /context|too (long|large)|number of tokens/i.test(error.responseBody ?? "")
  );
}

/** Returns the reason that the user sees. A provider's own message can contain details of your account. */
function explain(error: unknown): string {
  if (error instanceof PermanentError || error instanceof DeclinedError)
    return error.message;
  if (error instanceof KalamError)
    return error.code === "QUOTA_EXCEEDED"
      ? "Your storage is full. Delete a conversation."
      : "The database reported an error.";
  if (isTooLong(error)) return TOO_LONG;
  const status = APICallError.isInstance(error) ? (error.statusCode ?? 0) : 0;
  if (status === 429) return "The model is busy.";
  return status >= 400
    ? `The model responded with status ${status}.`
    : "The answer was interrupted.";
}

export async function onFailure(
  error: unknown,
  { db, seq, signal }: ChatRequest,
) {
  await db.delete("credit_entries", { id: seq }, { signal });
  return explain(error);
}
