// Reads a handler's output, and detects an answer that has failed or is incomplete.
import type { UIMessageChunk } from "ai";
import { unlessAborted } from "../errors.js";
import type { ChatHandler, ChatOutput } from "./handler.js";
import { isResetStep } from "./splices.js";

/** The finish reasons of an incomplete answer. */
const INCOMPLETE: unknown[] = ["error", "interrupted"];
/** The finish reasons with which gateways and model servers report a failure, such as `network_error`. */
const RAW_FAILURE = /error|fail|abort|cancel|interrupt|timeout|insufficient/i;
const CUT_OFF = "the model's stream ended before the answer was complete";
/** The AI SDK's default text for an error. Users see it if a tool fails. */
const HIDDEN_ERROR = "An error occurred.";

type Callbacks = Pick<Parameters<ChatHandler>[0], "onError" | "onStepFinish">;
type Finish = UIMessageChunk & { type: "finish" };

/** The reader of one attempt's output. */
export class OutputReader {
  /** The model's failure, which chunks describe only as text, or not at all. */
  #cause: unknown;
  /** The last error that the handler has reported. It may belong to a tool, whose failure does not end the answer. */
  #reported: unknown;
  /** The streamed parts that have started, but not ended. */
  readonly #openParts = new Set<string>();
  #lastStep: "none" | "open" | "finished" = "none";
  #isEmpty = true;

  readonly onError: Callbacks["onError"] = (error) => {
    this.#reported = error;
    return HIDDEN_ERROR;
  };

  /** The reason is also `other` if a provider sends one that the AI SDK does not know. Only the raw reason differs. */
  readonly onStepFinish: Callbacks["onStepFinish"] = ({
    finishReason,
    rawFinishReason: raw,
  }) => {
    if (finishReason === "other" && (!raw || RAW_FAILURE.test(raw)))
      this.#cause ??= new Error(CUT_OFF);
  };

  /** Yields the output's chunks, and throws its errors. `finish` comes once and last, so a reader can tell that it has all. */
  async *read(
    output: ChatOutput,
    signal: AbortSignal,
  ): AsyncGenerator<UIMessageChunk> {
    const reader = this.#streamOf(output).getReader();
    let finish: Finish | undefined;
    try {
      for (;;) {
        const { value: chunk } = await unlessAborted(reader.read(), signal);
        if (!chunk) break;
        // `#cause` can be set while earlier chunks are unread, and a tool result among them must be logged.
        if (chunk.type === "error")
          throw this.#cause ?? this.#reported ?? new Error(chunk.errorText);
        if (chunk.type === "abort") throw new Error(CUT_OFF);
        this.#track(chunk);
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
    if (this.#cause) throw this.#cause;
    if (!this.#isComplete(finish)) throw new Error(CUT_OFF);
    yield finish ?? { type: "finish" };
  }

  #streamOf(output: ChatOutput): ReadableStream<UIMessageChunk> {
    if (!("toUIMessageStream" in output)) return output;
    return output.toUIMessageStream({
      sendSources: true,
      // This callback sees the model's original parts. Passing `onError` would change the text of tool errors.
      messageMetadata: ({ part }) => {
        if (part.type === "error") this.#cause ??= part.error;
        if (part.type === "finish") this.onStepFinish(part);
      },
    });
  }

  #track(chunk: UIMessageChunk): void {
    this.#isEmpty &&= chunk.type === "start";
    switch (chunk.type) {
      case "start-step":
        this.#lastStep = "open";
        break;
      case "finish-step":
        this.#lastStep = "finished";
        break;
      case "text-start":
      case "reasoning-start":
        this.#openParts.add(partKey(chunk));
        break;
      case "text-end":
      case "reasoning-end":
        this.#openParts.delete(partKey(chunk));
        break;
      case "tool-input-start":
        this.#openParts.add(chunk.toolCallId);
        break;
      case "tool-input-available":
      case "tool-input-error":
        this.#openParts.delete(chunk.toolCallId);
        break;
      default:
        if (isResetStep(chunk)) this.#openParts.clear();
    }
  }

  #isComplete(finish: Finish | undefined): boolean {
    const hasEndedParts = this.#openParts.size === 0;
    // `createUIMessageStream` adds no `finish`, and `useChat` needs none.
    if (!finish)
      return hasEndedParts && this.#lastStep !== "open" && !this.#isEmpty;
    const { finishReason = "other" } = finish;
    if (finishReason !== "other") return !INCOMPLETE.includes(finishReason);
    // Without steps, the handler has written the parts itself, and its `finish` ends them.
    return hasEndedParts || this.#lastStep === "none";
  }
}

/** A text and a reasoning part can have the same id. */
function partKey({ type, id }: { type: string; id: string }): string {
  return `${type.split("-")[0]} ${id}`;
}
