// Starts an attempt, which takes an answer's row from the previous attempt and keeps that attempt's tool results.

import type { Queries, Row } from "kalam-link";
import { updateSet } from "../build-statements.js";
import { KalamError } from "../errors.js";
import { checkpointOf, withoutLargeParts } from "./compaction.js";
import { queryMessage } from "./json-columns.js";
import {
  attemptOf,
  BY_KEY,
  contentOf,
  MESSAGES,
  type MessageRow,
  newAttemptId,
} from "./rows.js";

/** The number of times that a claim reads a row which changes before the claim's write. */
const READS_MAX = 10;
/** The limits on a part's length that are tried in turn. A client knows neither the server's limits nor the free quota. */
const PART_LENGTHS_MAX = [Infinity, 1_000_000, 30_000, 1_000];

export interface Claim {
  /** The row after the claim, with its `_seq`. */
  row: MessageRow;
  /** The reason why the previous attempt's tool results could not be kept, such as a full quota. */
  error: unknown;
}

/** Claims the answer whose key is `$1` and `$2`, if its row satisfies `condition`. */
export async function claim(
  db: Queries,
  params: unknown[],
  condition: string,
  signal?: AbortSignal,
): Promise<Claim | undefined> {
  const options = signal ? { signal } : {};
  for (let reads = 0; reads < READS_MAX; reads += 1) {
    const old = await queryMessage(
      db,
      `SELECT *, _seq FROM ${MESSAGES} WHERE ${BY_KEY} AND ${condition}`,
      params,
      options,
    );
    if (!old) return;
    const { conversation_id, id, _seq } = old;
    const values = {
      status: "running",
      attempt_id: newAttemptId(attemptOf(old) + 1),
      error: null,
    };
    const [row, error] = await keepingResults(old, (content) => {
      const update = updateSet(
        MESSAGES,
        { conversation_id, id },
        { ...content, ...values },
      );
      return queryMessage(
        db,
        `${update.sql} AND _seq = $${update.params.length + 1} RETURNING *, _seq`,
        [...update.params, _seq],
        options,
      );
    });
    if (row) return { row, error };
  }
  throw new KalamError({
    code: "CONFLICT",
    message: "the answer's row keeps changing",
  });
}

/** Returns the filter of an attempt's writes. It no longer matches after Stop, or once another attempt has begun. */
export function claimOf({ conversation_id, id, attempt_id }: MessageRow) {
  return { conversation_id, id, attempt_id, status: "running" };
}

/**
 * Calls `write` with the columns that clear a row's log and keep its tool results. If the server rejects the results, it
 * keeps only the smaller ones. If that fails too, or the log is invalid, it only clears the log, because the row could never
 * change otherwise. In these cases, it also returns the first error.
 */
export async function keepingResults<T>(
  row: MessageRow,
  write: (content: Row) => Promise<T>,
  keptOf: typeof checkpointOf = checkpointOf,
): Promise<[result: T, error?: unknown]> {
  const cleared = { chunks: "" };
  let first: unknown;
  let kept: ReturnType<typeof keptOf> | undefined;
  for (const lengthMax of PART_LENGTHS_MAX)
    try {
      kept ??= keptOf(row);
      const message = await kept;
      const content =
        message && contentOf(withoutLargeParts(message, row, lengthMax));
      return [await write({ ...content, ...cleared }), first];
    } catch (error) {
      if (!row.chunks || Object(error).retryable) throw error;
      first ??= error;
    }
  return [await write(cleared), first];
}
