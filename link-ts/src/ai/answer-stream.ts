// Turns the changes of an answer's row into the stream of chunks that the AI SDK reads.
import { getToolName, isToolUIPart, type UIMessageChunk } from "ai";
import { type ChatFiles, isFile } from "./files.js";
import {
  attemptOf,
  ChunkDecoder,
  type MessageRow,
  type RequestKey,
  toMessage,
} from "./rows.js";

/** The chunks of one attempt. The AI SDK cannot take chunks back, so another attempt needs another stream. */
export class AnswerStream {
  readonly request: RequestKey;
  readonly stream: ReadableStream<UIMessageChunk>;
  /** Whether the live query reflects the request. */
  isStored = false;
  /** The stored parts that the AI SDK continues. This device's own request counts as empty. */
  readonly #parts: string;
  readonly #decoder = new ChunkDecoder();
  /** The chunks that the AI SDK has not read yet. */
  readonly #unread: UIMessageChunk[] = [];
  #controller!: ReadableStreamDefaultController<UIMessageChunk>;
  #state: "open" | "closed" | "ended" = "open";
  #wake = () => {};
  /** The attempt whose chunks have been sent. */
  #attempt: unknown;

  /** `onEnd` is called when the AI SDK has handled all chunks and asks for more, or when it gives up. */
  constructor(
    request: RequestKey & { parts?: string },
    files: ChatFiles,
    onEnd: (isRead: boolean) => void,
  ) {
    this.request = request;
    this.#parts = request.parts ?? "[]";
    const end = (isRead: boolean) => {
      this.#state = "ended";
      onEnd(isRead);
    };
    const read = async () => {
      while (this.#state === "open" && this.#unread.length === 0)
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      const chunk = this.#unread.shift();
      return chunk && isFile(chunk) ? files.link(chunk) : chunk;
    };
    this.stream = new ReadableStream<UIMessageChunk>(
      {
        start: (controller) => {
          this.#controller = controller;
        },
        pull: async (controller) => {
          const chunk = await read().catch((error) => {
            end(false);
            throw error;
          });
          if (this.#state === "ended") return;
          if (chunk) return controller.enqueue(chunk);
          controller.close();
          end(true);
        },
        cancel: () => end(false),
      },
      // Without a buffer, a read shows how far the AI SDK has come.
      { highWaterMark: 0 },
    );
  }

  get hasChunks(): boolean {
    return !!this.#attempt;
  }

  /** Sends the row's new chunks. Returns false if this stream cannot lead to the row's content. */
  advance(row: MessageRow): boolean {
    if (this.#attempt && this.#attempt !== row.attempt_id) return false;
    if (row.status === "done")
      return this.#state === "open" && this.#decoder.isFinished;
    if (row.status !== "running") return row.status === "waiting";
    // The row has kept the tool results of an attempt whose chunks this stream has missed.
    if (!this.#attempt && attemptOf(row) > 1 && row.parts !== this.#parts)
      return false;
    for (const chunk of this.#decoder.read(row.chunks as string)) {
      if (!this.#attempt) this.#send({ type: "start", messageId: row.id });
      this.#attempt = row.attempt_id;
      this.#send(chunk);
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
        this.#send({
          type: "tool-input-available",
          toolCallId: part.toolCallId,
          toolName: getToolName(part),
          input: part.input,
          dynamic: part.type === "dynamic-tool",
        });
  }

  close(): void {
    if (this.#state === "open") this.#state = "closed";
    this.#wake();
  }

  /** Ends the stream with an error. The AI SDK treats the default as Stop. */
  abort(error: unknown = new DOMException("interrupted", "AbortError")): void {
    this.#state = "ended";
    this.#controller.error(error);
  }

  #send(chunk: UIMessageChunk): void {
    this.#unread.push(chunk);
    this.#wake();
  }
}
