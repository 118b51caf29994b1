// Runs one attempt of a claimed answer, for a worker or a route: calls the handler, logs its chunks, and stores the outcome.

import type { UIMessageChunk } from "ai";
import { KalamError } from "../errors.js";
import { type Claim, claimOf, keepingResults } from "./claim.js";
import { compact } from "./compaction.js";
import { DeclinedError } from "./declined-error.js";
import { ChatFiles, isFile } from "./files.js";
import type { AttemptOptions, ChatHandler, ChatRequest } from "./handler.js";
import { queryMessage } from "./json-columns.js";
import { closeEarlierLogs } from "./open-logs.js";
import { OutputReader } from "./output.js";
import { loadPrompt } from "./prompt.js";
import { isRetryable } from "./retries.js";
import {
  BY_KEY,
  chunkEncoder,
  contentOf,
  FAILED,
  MESSAGES,
  type MessageRow,
} from "./rows.js";

const HISTORY_FILE_BYTES = 64 * 2 ** 20;
const ATTEMPTS_MAX = 3;
const SIZE_LIMITS = ["BODY_TOO_LARGE", "STATEMENT_TOO_LARGE", "FILE_TOO_LARGE"];

export interface AttemptFailure {
  error: unknown;
  /** Whether the row has failed. Otherwise, it stays `running` until the next claim. */
  isFinal: boolean;
}

/** Returns the attempt's failure, or `undefined` if the answer is done, stopped or declined. Throws once the signal is aborted. */
export async function runAttempt(
  { row, error: claimError }: Claim,
  context: Omit<ChatRequest, "row" | "body">,
  {
    attemptsMax = ATTEMPTS_MAX,
    historyMessages,
    historyFileBytes = HISTORY_FILE_BYTES,
    pauseMs,
    onFailure,
  }: AttemptOptions,
  handler: ChatHandler,
): Promise<AttemptFailure | undefined> {
  const body = row.body ? JSON.parse(row.body as string) : undefined;
  const request = { ...context, row, body };
  const { attempt, signal } = request;
  // The model must also stop if a write fails.
  const failed = new AbortController();
  signal.addEventListener("abort", () => failed.abort(signal.reason));
  // Unlike the row, this log also has the chunks of an append that the server has rejected.
  const log: string[] = [];
  try {
    signal.throwIfAborted();
    if (claimError) throw claimError;
    if (attempt > attemptsMax)
      throw new Error("the last attempt was interrupted");
    await closeEarlierLogs(request);
    const messages = await loadPrompt(
      request,
      historyMessages,
      historyFileBytes,
    );
    const reader = new OutputReader();
    const output = await handler({
      ...request,
      messages,
      onError: reader.onError,
      onStepFinish: reader.onStepFinish,
      signal: failed.signal,
    });
    await store(request, reader.read(output, signal), log, pauseMs);
  } catch (error) {
    failed.abort();
    signal.throwIfAborted();
    // Stop can make a write fail before it aborts the signal.
    const current = await readClaimed(request);
    if (!current) return;
    const isFinal = attempt >= attemptsMax || !isRetryable(error);
    if (isFinal) {
      const reason = await onFailure?.(error, request);
      await storeFailure(
        { ...request, row: { ...current, chunks: log.join("") } },
        reason ?? reasonOf(error),
      );
    }
    if (!(error instanceof DeclinedError)) return { error, isFinal };
  }
}

/** Returns the reason that a user sees by default. Other errors can have secrets. */
function reasonOf(error: unknown): string {
  const { name, message } = Object(error);
  if (name === "PermanentError") return message;
  return error instanceof KalamError && SIZE_LIMITS.includes(error.code)
    ? "The answer is too large to store."
    : FAILED;
}

async function store(
  { db, row, signal }: ChatRequest,
  chunks: AsyncIterable<UIMessageChunk>,
  log: string[],
  pauseMs: number | undefined,
): Promise<void> {
  const files = new ChatFiles(db, row.conversation_id);
  async function* lines() {
    const encode = chunkEncoder();
    for await (const chunk of chunks) {
      const line = encode(
        chunk.type === "start"
          ? { ...chunk, messageId: row.id }
          : isFile(chunk)
            ? await files.store(chunk)
            : chunk,
      );
      log.push(line);
      yield line;
    }
  }
  const text = await db.streamInto(MESSAGES, claimOf(row), "chunks", lines(), {
    signal,
    ...(pauseMs !== undefined && { pauseMs }),
  });
  await db.update(
    MESSAGES,
    claimOf(row),
    { ...contentOf(await compact(row, text)), status: "done", chunks: "" },
    { signal },
  );
}

function readClaimed({
  db,
  row,
  signal,
}: ChatRequest): Promise<MessageRow | undefined> {
  const sql = `SELECT * FROM ${MESSAGES} WHERE ${BY_KEY} AND attempt_id = $3 AND status = $4`;
  return queryMessage(db, sql, Object.values(claimOf(row)), { signal });
}

/** Takes no signal, because a heartbeat that follows this write aborts it. */
async function storeFailure(
  { db, row }: ChatRequest,
  reason: string,
): Promise<void> {
  await keepingResults(row, (content) => {
    const write = (error: string | null) =>
      db.update(MESSAGES, claimOf(row), {
        ...content,
        status: "failed",
        error,
      });
    return write(reason).catch((error) => {
      if (error?.code !== "QUOTA_EXCEEDED") throw error;
      // Without the reason, the row does not grow.
      return write(null);
    });
  });
}
