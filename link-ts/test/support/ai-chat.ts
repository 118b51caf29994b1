// A server with the tables of `kalam-link/ai`, and the AI SDK's HTTP transport as a reference.
import { readFileSync } from "node:fs";
import { Chat } from "@ai-sdk/react";
import {
  type ChatTransport,
  DefaultChatTransport,
  lastAssistantMessageIsCompleteWithApprovalResponses,
  lastAssistantMessageIsCompleteWithToolCalls,
  type UIMessage,
} from "ai";
import type { Queries } from "kalam-link";
import { type MessageRow, toMessage } from "../../src/ai/rows.js";
import { generate } from "./ai-model.js";
import { TestServer } from "./server.js";

export const PASSWORD = "Chat-secret-123";

export async function startChatServer(): Promise<TestServer> {
  const server = await TestServer.start();
  const migration = readFileSync(
    new URL("../../ai/migration.sql", import.meta.url),
    "utf8",
  );
  server.shell(
    "-c",
    `CREATE USER ada WITH PASSWORD '${PASSWORD}' ROLE user;
     CREATE USER worker WITH PASSWORD '${PASSWORD}' ROLE service;
     ${migration}`,
  );
  return server;
}

const overHttp = new DefaultChatTransport({
  fetch: async (_, request) => {
    const result = await generate(JSON.parse(String(request?.body)).messages);
    return result.toUIMessageStreamResponse({ sendSources: true });
  },
});

/** Returns a chat that runs the tool `locate`, and continues after results and approvals. */
export function newChat(
  id = "reference",
  transport: ChatTransport<UIMessage> = overHttp,
) {
  const chat: Chat<UIMessage> = new Chat({
    id,
    transport,
    onToolCall: ({ toolCall: { toolName: tool, toolCallId } }) => {
      if (tool === "locate")
        void chat.addToolOutput({ tool, toolCallId, output: "here" });
    },
    sendAutomaticallyWhen: (state) =>
      lastAssistantMessageIsCompleteWithApprovalResponses(state) ||
      lastAssistantMessageIsCompleteWithToolCalls(state),
  });
  return chat;
}

export async function storedRows(db: Queries, id: string) {
  const sql =
    "SELECT * FROM ai.messages WHERE conversation_id = $1 ORDER BY position";
  return (await db.query(sql, [id])).rows<MessageRow>();
}

export async function storedMessages(db: Queries, id: string) {
  return (await storedRows(db, id)).map(toMessage);
}

/** Removes the ids of messages and approvals, which are random. */
export function withoutIds(messages: UIMessage[]): unknown {
  return JSON.parse(
    JSON.stringify(messages, (key, value) =>
      key === "id" ? undefined : value,
    ),
  );
}
