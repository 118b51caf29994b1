// Loads the messages that a handler receives.
import { isToolUIPart, type UIMessage } from "ai";
import { ChatFiles, mapFiles } from "./files.js";
import type { ChatRequest } from "./handler.js";
import { CONTENT_BYTES, fetchContent, unlessLarge } from "./large-rows.js";
import { MESSAGES, type MessageRow, toMessage } from "./rows.js";

/** The content that a handler receives at most, without files. It is the default limit of a query's result. */
const HISTORY_BYTES_MAX = 64 * 2 ** 20;
const NO_RESULT = "The call was interrupted. The tool may or may not have run.";

export async function loadPrompt(
  request: ChatRequest,
  limit: number,
): Promise<UIMessage[]> {
  const { db, row, signal } = request;
  const { rows, isPartial } = await loadRows(request, limit);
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
  return Promise.all(
    messages.map((message) =>
      mapFiles(message, (part) => files.download(part, signal)),
    ),
  );
}

/** Returns one row more than `limit`, because the answer's own may be empty, or fewer if they are too large. */
async function loadRows({ db, row, signal }: ChatRequest, limit: number) {
  const result = await db.query(
    `SELECT id, role, ${unlessLarge(limit + 1, ["parts", "metadata"])}, ${CONTENT_BYTES} AS bytes FROM ${MESSAGES}
     WHERE conversation_id = $1 AND position <= $2 ORDER BY position DESC LIMIT $3`,
    [row.conversation_id, row.position, limit + 1],
    { signal },
  );
  const rows: MessageRow[] = [];
  let bytes = 0;
  for (const one of result.rows<MessageRow>()) {
    bytes += Number(one.bytes);
    if (bytes > HISTORY_BYTES_MAX) return { rows, isPartial: true };
    const content =
      one.parts === null
        ? await fetchContent(db, row.conversation_id, one.id, { signal })
        : one;
    if (content) rows.unshift({ ...one, ...content });
  }
  return { rows, isPartial: rows.length > limit };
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
