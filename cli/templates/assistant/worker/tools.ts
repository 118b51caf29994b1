// The model's tools.
import { tool } from "ai";
import type { ChatRequest } from "kalam-link/ai";
import { z } from "zod";

/** Each tool runs on behalf of the user. */
export function toolsOf({ db, row, signal }: ChatRequest) {
  return {
    search_conversations: tool({
      description: "Searches the user's other conversations for keywords.",
      inputSchema: z.object({ query: z.string() }),
      execute: ({ query }) =>
        db.call("search_conversations", [row.conversation_id, query], {
          signal,
        }),
    }),
    rename_conversation: tool({
      description:
        "Changes this conversation's title, if the user asks for that.",
      inputSchema: z.object({ title: z.string().min(1).max(100) }),
      // The answer pauses until the user allows or denies the call.
      needsApproval: true,
      async execute({ title }) {
        await db.update(
          "conversations",
          { id: row.conversation_id },
          { title },
          { signal },
        );
        return "Renamed.";
      },
    }),
  };
}
