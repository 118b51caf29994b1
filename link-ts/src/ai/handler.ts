// The application's side of an answer: its handler, the handler's argument, and the options of workers and routes.
import type { UIMessage, UIMessageChunk, UIMessageStreamOptions } from "ai";
import type { Queries } from "kalam-link";
import type { MessageRow } from "./rows.js";

/**
 * A request for an answer. The user can write all of its row and its messages, so validate them as in an HTTP route.
 *
 * @example
 * ```ts
 * const charge = ({ db, seq }: ChatRequest) => db.call("ai.charge", [seq]);
 * ```
 */
export interface ChatRequest {
  user: string;
  /** The query methods that impersonate the user. */
  db: Queries;
  /** The answer's row. */
  row: MessageRow;
  /** The `body` option of `sendMessage` or `regenerate`. */
  body: unknown;
  /** The sequence number of the request. All attempts have the same, so it can be the key of a charge. A route that takes over an answer has a new one. */
  seq: string;
  /** The number of the attempt, starting at 1. */
  attempt: number;
  /** Aborted when the answer is stopped or deleted, or when the worker or the route loses its lease. */
  signal: AbortSignal;
}

/**
 * A function that returns the result of `streamText`, or a stream of chunks. It runs again after a failure or a crash, and
 * `messages` then ends with the tool results so far.
 *
 * If you create the stream yourself, pass `onError` to `toUIMessageStream` or `createUIMessageStream`, and `onStepFinish` to
 * `streamText`. Chunks do not tell whether or when to retry an error, or whether a model's response has been cut off.
 *
 * @example
 * ```ts
 * const handler: ChatHandler = async ({ messages, signal }) =>
 *   streamText({ model, messages: await convertToModelMessages(messages), abortSignal: signal });
 * ```
 */
export type ChatHandler = (
  request: ChatRequest & {
    messages: UIMessage[];
    onError: (error: unknown) => string;
    onStepFinish: (step: {
      finishReason: string;
      rawFinishReason?: string | undefined;
    }) => void;
  },
) => ChatOutput | Promise<ChatOutput>;

/** @inline */
export type ChatOutput =
  | ReadableStream<UIMessageChunk>
  | {
      toUIMessageStream(
        options: UIMessageStreamOptions<UIMessage>,
      ): ReadableStream<UIMessageChunk>;
    };

/**
 * The options that workers and routes share.
 *
 * @example
 * ```ts
 * const options: AttemptOptions = { historyMessages: 20, attemptsMax: 2 };
 * ```
 */
export interface AttemptOptions {
  /** The number of recent messages that the handler receives at most. Older ones beyond 64 MB are then left out too. By default, the handler receives all messages, and the answer fails if they exceed 64 MB. */
  historyMessages?: number;
  /** The total size of the stored files that the handler receives at most. Defaults to 64 MB. Notes replace older files. */
  historyFileBytes?: number;
  /** The pause between the writes of an answer, in milliseconds, as in `streamInto`. Defaults to 50. */
  pauseMs?: number;
  /** The number of attempts before an answer fails. Defaults to 3. In a worker, keep it below the topic's `MAX_ATTEMPTS`. */
  attemptsMax?: number;
  /**
   * Called at least once when an answer fails for good, for example to refund it. Returns the reason that the user sees.
   * By default, users see only the message of a `PermanentError`, and that an answer is too large.
   */
  onFailure?: (
    error: unknown,
    request: ChatRequest,
  ) => string | undefined | Promise<string | undefined>;
}
