// Loads the messages that a handler receives.
import { isToolUIPart, type UIMessage } from "ai";
import { DeclinedError } from "./declined-error.js";
import { ChatFiles } from "./files.js";
import type { ChatRequest } from "./handler.js";
import { loadRows } from "./load-messages.js";
import { toMessage } from "./rows.js";

const NO_RESULT = "The call was interrupted. The tool may or may not have run.";

export async function loadPrompt(
  { db, row, signal }: ChatRequest,
  limit: number = Infinity,
  fileBytesMax: number,
): Promise<UIMessage[]> {
  // One row more is loaded, because the answer's own may be empty.
  const { rows, isPartial } = await loadRows(db, row, limit + 1, { signal });
  if (isPartial && limit === Infinity)
    throw new DeclinedError("This conversation is too long. Start a new one.");
  const messages = rows
    .map(toMessage)
    .map((message) =>
      message.id === row.id ? message : settleApprovals(message),
    )
    .filter(({ parts }) => parts.length > 0)
    .slice(-limit);
  // Some providers reject a history that starts with an answer.
  if (isPartial && messages[1] && messages[0]?.role !== "user")
    messages.shift();
  const files = new ChatFiles(db, row.conversation_id);
  return files.download(messages, fileBytesMax, signal);
}

/**
 * Adds a result to the approved and denied calls of an earlier answer that have none, for example after Stop. The AI SDK
 * would reject every later question, even with `ignoreIncompleteToolCalls`.
 */
function settleApprovals(message: UIMessage): UIMessage {
  const parts = message.parts.map((part): UIMessage["parts"][number] => {
    if (!isToolUIPart(part) || part.state !== "approval-responded") return part;
    const { approved } = part.approval;
    return approved
      ? {
          ...part,
          state: "output-error",
          errorText: NO_RESULT,
          approval: { ...part.approval, approved },
        }
      : {
          ...part,
          state: "output-denied",
          approval: { ...part.approval, approved },
        };
  });
  return { ...message, parts };
}
