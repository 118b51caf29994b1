// The worker's side of a chat: claims each requested answer, streams it into its row, and compacts the row.
import {
  isToolUIPart,
  readUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
  type UIMessageStreamOptions,
} from "ai";
import type {
  ConsumeOptions,
  KalamClient,
  Queries,
  TopicEvent,
} from "kalam-link";
import { KalamError, unlessAborted } from "../errors.js";
import { newRequestId } from "../request-id.js";
import { PermanentError } from "../topic.js";
import { ChatFiles, mapFiles } from "./files.js";
import { CONTENT_BYTES, fetchContent, unlessLarge } from "./large-rows.js";
import {
  BY_KEY,
  ChunkDecoder,
  chunkEncoder,
  contentOf,
  FAILED,
  MESSAGES,
  type MessageRow,
  toMessage,
} from "./rows.js";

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
  /** The sequence number of the request. All attempts have the same, so it can be the key of a charge. */
  seq: string;
  /** The delivery count, starting at 1. */
  attempt: number;
  /** Aborted when the answer is stopped or deleted, or when the worker loses its lease. */
  signal: AbortSignal;
}

/**
 * A function that returns the result of `streamText`, or a stream of chunks that includes `finish`. It runs again after a
 * failure or a crash, and so do its tools. If you create the stream yourself, pass `onError` to `toUIMessageStream` or
 * `createUIMessageStream`. An error chunk has only text, which does not tell whether or when to retry.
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
  },
) => ChatOutput | Promise<ChatOutput>;

/** @inline */
type ChatOutput =
  | ReadableStream<UIMessageChunk>
  | {
      toUIMessageStream(
        options: UIMessageStreamOptions<UIMessage>,
      ): ReadableStream<UIMessageChunk>;
    };

/**
 * Options for {@link answerChats}.
 *
 * @example
 * ```ts
 * const options: AnswerOptions = { concurrency: 64, onFailure: () => "The model is unavailable." };
 * ```
 */
export interface AnswerOptions
  extends Pick<ConsumeOptions, "concurrency" | "signal" | "onError"> {
  /** The number of recent messages that the handler receives at most. Defaults to 100. Older ones beyond 64 MB are left out. */
  historyMessages?: number;
  /** The number of attempts before an answer fails. Defaults to 3. Keep it below the topic's `MAX_ATTEMPTS`. */
  attemptsMax?: number;
  /**
   * Called at least once when an answer fails for good, for example to refund it. Returns the reason that the user sees.
   * By default, only the message of a `PermanentError` is shown.
   */
  onFailure?: (
    error: unknown,
    request: ChatRequest,
  ) => string | undefined | Promise<string | undefined>;
}

const HISTORY_MESSAGES = 100;
/** The content that a handler receives at most, without files. It is the default limit of a query's result. */
const HISTORY_BYTES_MAX = 64 * 2 ** 20;
const ATTEMPTS_MAX = 3;
/** The longest `Retry-After` that a request waits for. Its conversation is blocked meanwhile, even after Stop. */
const RETRY_SECONDS_MAX = 30;
const NO_RESULT = "The call was interrupted. The tool may or may not have run.";
/** The AI SDK's default text for an error. Users see it if a tool fails. */
const HIDDEN_ERROR = "An error occurred.";
/** The finish reasons of an incomplete answer. `interrupted` is new in AI SDK 7. */
const INCOMPLETE: unknown[] = ["error", "interrupted"];
const CUT_OFF = "the model's stream ended before the answer was complete";

/**
 * Answers the chats of all users, until `options.signal` is aborted. Requires the role `service`.
 *
 * @example
 * ```ts
 * await answerChats(client, {}, async ({ messages, signal }) =>
 *   streamText({ model, messages: await convertToModelMessages(messages), abortSignal: signal }),
 * );
 * ```
 */
export function answerChats(
  service: KalamClient,
  options: AnswerOptions,
  handler: ChatHandler,
): Promise<void> {
  return service.consume(
    "ai.requests",
    {
      ...options,
      group: "assistant",
      runWhile: ({ row }) => [
        `SELECT id FROM ${MESSAGES} WHERE ${BY_KEY} AND status <> 'stopped'`,
        [row.conversation_id, row.id],
      ],
    },
    (event) => handle(service.as(event.user), event, options, handler),
  );
}

async function handle(
  db: Queries,
  { user, row: key, attempt, signal }: TopicEvent,
  {
    attemptsMax = ATTEMPTS_MAX,
    historyMessages = HISTORY_MESSAGES,
    onFailure,
  }: AnswerOptions,
  handler: ChatHandler,
): Promise<void> {
  // `RETRY FAILED` redelivers the request of a failed row.
  const row = await db.queryOne<MessageRow>(
    `UPDATE ${MESSAGES} SET status = 'running', attempt_id = $3, chunks = '', error = NULL
     WHERE ${BY_KEY} AND status IN ('waiting', 'running', 'failed') RETURNING *`,
    [key.conversation_id, key.id, newRequestId()],
    { signal },
  );
  if (!row) return;
  const body = row.body ? JSON.parse(row.body as string) : undefined;
  const request = {
    user,
    db,
    row,
    body,
    seq: String(key._seq),
    attempt,
    signal,
  };
  // The model must also stop if a write fails.
  const failed = new AbortController();
  signal.addEventListener("abort", () => failed.abort(signal.reason));
  try {
    signal.throwIfAborted();
    if (attempt > attemptsMax)
      throw new Error("the last attempt was interrupted");
    await stopAbandoned(request);
    const messages = await loadHistory(request, historyMessages);
    let cause: unknown;
    const onError = (error: unknown) => {
      cause = error;
      return HIDDEN_ERROR;
    };
    const output = await handler({
      ...request,
      messages,
      onError,
      signal: failed.signal,
    });
    await store(
      request,
      chunksOf(output, signal, () => cause),
    );
  } catch (error) {
    failed.abort();
    signal.throwIfAborted();
    // Stop can make a write fail before it aborts the signal.
    if (!(await isClaimed(request))) return;
    const delaySeconds = retryAfter(error);
    const isTooLate = delaySeconds > RETRY_SECONDS_MAX;
    if (attempt < attemptsMax && !isPermanent(error) && !isTooLate)
      throw delaySeconds >= 0
        ? Object.assign(error as object, { delaySeconds })
        : error;
    const { name, message = String(error) } = Object(error);
    const reason = await onFailure?.(error, request);
    await storeFailure(
      request,
      reason ?? (name === "PermanentError" ? message : FAILED),
    );
    throw new PermanentError(message, { cause: error });
  }
}

/** A conversation has one attempt at a time, so no worker has an earlier `running` answer. `RESTORE USER` can leave one. */
async function stopAbandoned({ db, row, signal }: ChatRequest): Promise<void> {
  await db.query(
    `UPDATE ${MESSAGES} SET status = 'stopped' WHERE conversation_id = $1 AND status = 'running'
     AND position < (SELECT position FROM ${MESSAGES} WHERE ${BY_KEY} AND attempt_id = $3 AND status = $4)`,
    Object.values(claimOf(row)),
    { signal },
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

async function loadHistory(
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

/** Returns the filter of an attempt's writes. It no longer matches after Stop, or once another attempt has begun. */
function claimOf({ conversation_id, id, attempt_id }: MessageRow) {
  return { conversation_id, id, attempt_id, status: "running" };
}

async function isClaimed({ db, row, signal }: ChatRequest): Promise<boolean> {
  const sql = `SELECT id FROM ${MESSAGES} WHERE ${BY_KEY} AND attempt_id = $3 AND status = $4`;
  return !!(await db.queryOne(sql, Object.values(claimOf(row)), { signal }));
}

async function store(
  { db, row, signal }: ChatRequest,
  chunks: AsyncIterable<UIMessageChunk>,
): Promise<void> {
  const files = new ChatFiles(db, row.conversation_id);
  async function* lines() {
    const encode = chunkEncoder();
    for await (const chunk of chunks)
      if (chunk.type === "start") yield encode({ ...chunk, messageId: row.id });
      else
        yield encode(chunk.type === "file" ? await files.store(chunk) : chunk);
  }
  const column = await db.streamInto(
    MESSAGES,
    claimOf(row),
    "chunks",
    lines(),
    { signal },
  );
  const stream = new ReadableStream<UIMessageChunk>({
    start(controller) {
      for (const chunk of new ChunkDecoder().read(column))
        controller.enqueue(chunk);
      controller.close();
    },
  });
  let message = toMessage(row);
  for await (const next of readUIMessageStream({
    message,
    stream,
    terminateOnError: true,
  }))
    message = next;
  await db.update(
    MESSAGES,
    claimOf(row),
    { ...contentOf(message), status: "done", chunks: "" },
    { signal },
  );
}

/** Yields the output's chunks, and throws its errors. `finish` comes once and last, so a reader can tell that it has all. */
async function* chunksOf(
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
      if (cause) throw cause;
      if (!chunk) break;
      if (chunk.type === "error")
        throw reported() ?? new Error(chunk.errorText);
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
  if (!finish || INCOMPLETE.includes(finish.finishReason))
    throw new Error(CUT_OFF);
  yield finish;
}

async function storeFailure(
  { db, row, signal }: ChatRequest,
  reason: string,
): Promise<void> {
  const write = (error: string | null) =>
    db.update(
      MESSAGES,
      claimOf(row),
      { status: "failed", error, chunks: "" },
      { signal },
    );
  await write(reason).catch((error) => {
    if (error?.code !== "QUOTA_EXCEEDED") throw error;
    // Without the reason, the row does not grow.
    return write(null);
  });
}

/** Returns the provider's error, which the AI SDK wraps if it has retried the call. */
function lastOf(error: unknown) {
  return Object(Object(error).lastError ?? error);
}

function isPermanent(error: unknown): boolean {
  if (error instanceof KalamError) return !error.retryable;
  const { name, isRetryable, statusCode } = lastOf(error);
  // A response that breaks off can be marked as not retryable.
  return (
    name === "PermanentError" || (isRetryable === false && statusCode !== 200)
  );
}

/** Returns the seconds of a provider's `Retry-After`, which can also be a date. Without the header, it returns `NaN`. */
function retryAfter(error: unknown): number {
  const header = lastOf(error).responseHeaders?.["retry-after"];
  if (!header) return Number.NaN;
  return Number.isNaN(Number(header))
    ? Math.max((Date.parse(header) - Date.now()) / 1_000, 0)
    : Number(header);
}
