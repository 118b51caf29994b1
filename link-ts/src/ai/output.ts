// Reads a handler's output, and detects an answer that has failed or is incomplete.
import type { UIMessageChunk } from "ai";
import { unlessAborted } from "../errors.js";
import type { ChatOutput } from "./handler.js";

/** The finish reasons of an incomplete answer. `interrupted` is new in AI SDK 7. */
const INCOMPLETE: unknown[] = ["error", "interrupted"];
const CUT_OFF = "the model's stream ended before the answer was complete";

/** Yields the output's chunks, and throws its errors. `finish` comes once and last, so a reader can tell that it has all. */
export async function* chunksOf(
  output: ChatOutput,
  signal: AbortSignal,
  reported: () => unknown,
): AsyncGenerator<UIMessageChunk> {
  let cause: unknown;
  const stream =
    "toUIMessageStream" in output
      ? output.toUIMessageStream({
          sendSources: true,
          // This callback sees the model's original parts. Passing `onError` would change the text of tool errors.
          messageMetadata: ({ part }) => {
            if (part.type === "error") cause ??= part.error;
            if (
              part.type === "finish" &&
              part.finishReason === "other" &&
              !part.rawFinishReason
            )
              cause ??= new Error(CUT_OFF);
          },
        })
      : output;
  const reader = stream.getReader();
  let finish: (UIMessageChunk & { type: "finish" }) | undefined;
  try {
    for (;;) {
      const { value: chunk } = await unlessAborted(reader.read(), signal);
      if (!chunk) break;
      // `cause` can be set while earlier chunks are unread, and a tool result among them must be logged.
      if (chunk.type === "error")
        throw cause ?? reported() ?? new Error(chunk.errorText);
      if (chunk.type !== "finish") yield chunk;
      else {
        const { messageMetadata, ...rest } = chunk;
        if (messageMetadata)
          yield { type: "message-metadata", messageMetadata };
        finish = rest;
      }
    }
  } finally {
    // A stream that has failed rejects this call with the same error.
    reader.cancel().catch(() => {});
  }
  if (cause) throw cause;
  if (!finish || INCOMPLETE.includes(finish.finishReason))
    throw new Error(CUT_OFF);
  yield finish;
}
