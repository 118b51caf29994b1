// Converts the AI SDK's messages to those of assistant-ui, and adds the state of their rows.
import type { ThreadMessageLike } from "@assistant-ui/react";
import { getToolName, isToolUIPart, type UIMessage } from "ai";
import type { MessageRow } from "kalam-link/ai";
import { isPending } from "kalam-link/offline";
import type { Versions } from "./branch-picker";
import type { Details } from "./message";
import type { Attachments } from "./schema";

export type AttachedFile = Pick<Attachments, "message_id" | "file">;
type Parts = Exclude<ThreadMessageLike["content"], string>;

const FINISH_NOTES: Record<string, string> = {
  length: "The answer reached the model's length limit.",
  "content-filter": "The model declined to continue.",
};

/** An unchanged message must keep its identity, or assistant-ui renders it again. */
const cache = new WeakMap<
  MessageRow,
  {
    message?: UIMessage;
    files: unknown;
    versions: Versions;
    result: ThreadMessageLike;
  }
>();

export const identity = (message: ThreadMessageLike) => message;

export const isUnfinished = ({ status }: MessageRow) =>
  status === "waiting" || status === "running";

export function convertMessage(
  row: MessageRow,
  message: UIMessage | undefined,
  files: readonly AttachedFile[],
  versions: Versions,
): ThreadMessageLike {
  const cached = cache.get(row);
  if (
    cached &&
    cached.message === message &&
    cached.files === files &&
    cached.versions.index === versions.index &&
    cached.versions.count === versions.count
  )
    return cached.result;
  const { id, role } = row;
  const custom: Details = {
    versions,
    note: noteOf(message, row),
    // A full quota can leave no room for the reason.
    failure:
      row.status === "failed"
        ? (row.error ?? "Your storage is full.")
        : undefined,
    images: message?.parts.filter((part) => part.type === "file"),
    files: files
      .filter(({ message_id }) => message_id === id)
      .map(({ file }) => ({ table: "ai.attachments", file })),
  };
  const status: ThreadMessageLike["status"] = isUnfinished(row)
    ? { type: "running" }
    : { type: "complete", reason: "stop" };
  const result = {
    id,
    role,
    content: message?.parts.flatMap(convertPart) ?? [],
    status: role === "assistant" ? status : undefined,
    metadata: { custom },
  };
  cache.set(row, { message, files, versions, result });
  return result;
}

function noteOf(message: UIMessage | undefined, row: MessageRow) {
  if (row.status === "stopped") return "Stopped.";
  if (isPending(row)) return "Sending…";
  if (row.status === "waiting") return "Waiting…";
  if (row.status === "running")
    return message?.parts.at(-1)?.type === "text" ? undefined : "Thinking…";
  return FINISH_NOTES[Object(message?.metadata).finishReason];
}

function convertPart(part: UIMessage["parts"][number]): Parts {
  if (part.type === "text" || part.type === "reasoning")
    return [{ type: part.type, text: part.text }];
  if (!isToolUIPart(part)) return [];
  return [
    {
      type: "tool-call",
      toolName: getToolName(part),
      argsText: JSON.stringify(part.input ?? {}),
      toolCallId: part.toolCallId,
      result: part.output ?? part.errorText,
      isError: part.state === "output-error",
      approval: part.approval,
    },
  ];
}
