// Turns the changes of an answer's row into the stream of chunks that the AI SDK reads.
import { getToolName, isToolUIPart, type UIMessageChunk } from "ai";
import type { ChatFiles } from "./files.js";
import { ChunkDecoder, type MessageRow, toMessage } from "./rows.js";
import type { RequestKey } from "./writes.js";

/** The chunks of one attempt. The AI SDK cannot take chunks back, so another attempt needs another stream. */
export class AnswerStream {
  readonly request: RequestKey;
  readonly stream: ReadableStream<UIMessageChunk>;
  /** Whether the live query reflects the request. */
  isStored = false;
  readonly #decoder = new ChunkDecoder();
  #controller: ReadableStreamDefaultController<UIMessageChunk> | undefined;
  /** The attempt whose chunks have been sent. */
  #attempt: unknown;

  constructor(request: RequestKey, files: ChatFiles) {
    this.request = request;
    this.stream = new ReadableStream<UIMessageChunk>({
      start: (controller) => {
        this.#controller = controller;
      },
      cancel: () => {
        this.#controller = undefined;
      },
    }).pipeThrough(
      new TransformStream({
        transform: async (chunk, output) =>
          output.enqueue(
            chunk.type === "file" ? await files.link(chunk) : chunk,
          ),
      }),
    );
  }

  /** Sends the row's new chunks. Returns false if this stream cannot lead to the row's content. */
  advance(row: MessageRow): boolean {
    if (this.#attempt && this.#attempt !== row.attempt_id) return false;
    if (row.status === "done")
      return !!this.#controller && this.#decoder.isFinished;
    if (row.status !== "running") return row.status === "waiting";
    for (const chunk of this.#decoder.read(row.chunks as string)) {
      if (!this.#attempt)
        this.#controller?.enqueue({ type: "start", messageId: row.id });
      this.#attempt = row.attempt_id;
      this.#controller?.enqueue(chunk);
    }
    return true;
  }

  /** Sends the open tool calls of a finished row whose chunks were missed, so that `onToolCall` runs. */
  replayCalls(row: MessageRow): void {
    for (const part of toMessage(row).parts)
      if (
        isToolUIPart(part) &&
        part.state === "input-available" &&
        !part.providerExecuted
      )
        this.#controller?.enqueue({
          type: "tool-input-available",
          toolCallId: part.toolCallId,
          toolName: getToolName(part),
          input: part.input,
          dynamic: part.type === "dynamic-tool",
        });
  }

  close(): void {
    this.#controller?.close();
  }

  /** Ends the stream with an error. The AI SDK treats the default as Stop. */
  abort(error: unknown = new DOMException("interrupted", "AbortError")): void {
    this.#controller?.error(error);
  }
}
