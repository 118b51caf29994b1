// Turns the log in an answer's `chunks` column into its message.
import {
  isToolUIPart,
  readUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import { ChunkDecoder, type MessageRow, toMessage } from "./rows.js";
import { draftKey, isResetStep } from "./splices.js";

type Part = UIMessage["parts"][number];

const TOO_LARGE =
  "The tool has run, but its call or result is too large to store.";

/** Returns the row's message after the chunks of a complete log. Throws if the AI SDK rejects a chunk. */
export function compact(row: MessageRow, log: string): Promise<UIMessage> {
  return replay(row, log, true);
}

/** Returns the row's message after the chunks of its own log, up to the first invalid one, which may have failed the attempt. */
export function contentSoFar(row: MessageRow): Promise<UIMessage> {
  return replay(row, row.chunks as string, false);
}

/**
 * Returns the part of an unfinished answer that the next attempt continues: everything up to the last result of a tool,
 * or the last steering message, which its user sends only once. Returns `undefined` if the log has neither.
 */
export async function checkpointOf(
  row: MessageRow,
): Promise<UIMessage | undefined> {
  if (!row.chunks) return;
  const before = toMessage(row).parts;
  const message = await contentSoFar(row);
  // A result of the provider's own tool is in the middle of a model's call, which not every provider can resume.
  const last = message.parts
    .map((part, index) =>
      part.type === "steering-message"
        ? index >= before.length
        : hasResult(part) &&
          !hasResult(before[index]) &&
          !Object(part).providerExecuted,
    )
    .lastIndexOf(true);
  if (last < 0) return;
  const parts = message.parts.flatMap((part, index): Part | Part[] => {
    if (hasResult(part) && (index <= last || index < before.length))
      return part;
    // An approved call without a result runs in the next attempt.
    const old = before[index];
    if (old) return old;
    // The model repeats the other calls.
    if (index > last || isToolUIPart(part)) return [];
    return part.type === "text" || part.type === "reasoning"
      ? { ...part, state: "done" }
      : part;
  });
  return { ...message, parts };
}

/** Removes the parts above `lengthMax` that the row does not store yet. An error replaces a result, so that the model knows about the call. */
export function withoutLargeParts(
  message: UIMessage,
  row: MessageRow,
  lengthMax: number,
): UIMessage {
  const before = toMessage(row).parts;
  const isSmall = (value: unknown) =>
    JSON.stringify(value ?? 0).length <= lengthMax;
  const parts = message.parts.flatMap((part, index): Part | Part[] => {
    const old = before[index];
    if (isSmall(part) || hasResult(old)) return part;
    if (!isToolUIPart(part) || !hasResult(part)) return old ?? [];
    return {
      ...part,
      state: "output-error",
      input: isSmall(part.input) ? part.input : {},
      output: undefined,
      errorText: TOO_LARGE,
    } as Part;
  });
  return { ...message, parts };
}

function hasResult(part: Part | undefined): boolean {
  return (
    !!part &&
    isToolUIPart(part) &&
    part.state.startsWith("output-") &&
    !Object(part).preliminary
  );
}

async function replay(
  row: MessageRow,
  log: string,
  terminateOnError: boolean,
): Promise<UIMessage> {
  const stream = new ReadableStream<UIMessageChunk>({
    start(controller) {
      for (const chunk of withoutReplacedDrafts(new ChunkDecoder().read(log)))
        controller.enqueue(chunk);
      controller.close();
    },
  });
  let message = toMessage(row);
  for await (const next of readUIMessageStream({
    message,
    stream,
    terminateOnError,
  }))
    message = next;
  return message;
}

/**
 * Keeps each draft's first version, which decides the position of its part, and its last. The AI SDK copies the whole
 * message for each chunk, so many small updates after a large tool result would take minutes.
 */
function withoutReplacedDrafts(chunks: UIMessageChunk[]): UIMessageChunk[] {
  /** The index of each draft's latest update, or -1 if it has had none. */
  const updates = new Map<string, number>();
  const replaced = new Set<number>();
  for (const [index, chunk] of chunks.entries()) {
    if (isResetStep(chunk)) updates.clear();
    const key = draftKey(chunk);
    if (!key) continue;
    const earlier = updates.get(key);
    if (earlier !== undefined) replaced.add(earlier);
    updates.set(key, earlier === undefined ? -1 : index);
  }
  return chunks.filter((_, index) => !replaced.has(index));
}
