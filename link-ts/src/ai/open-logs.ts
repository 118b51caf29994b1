// Closes the logs that no attempt will compact: those of abandoned or archived answers, and of large answers that an outbox has stopped.

import type { Queries } from "kalam-link";
import { updateSet } from "../build-statements.js";
import { isPending } from "../pending-rows.js";
import { claimOf, keepingResults } from "./claim.js";
import { checkpointOf, contentSoFar } from "./compaction.js";
import type { ChatRequest } from "./handler.js";
import { withJsonText } from "./json-columns.js";
import { BY_KEY, MESSAGES, type MessageRow } from "./rows.js";

const IS_OPEN = "(status = 'running' OR (status = 'stopped' AND chunks <> ''))";

/** A conversation has one attempt at a time, so no runner has an earlier `running` answer. `RESTORE USER` can leave one. */
export async function closeEarlierLogs({
  db,
  row,
  signal,
}: ChatRequest): Promise<void> {
  const earlier = await db.query(
    `SELECT * FROM ${MESSAGES} WHERE conversation_id = $1 AND ${IS_OPEN}
     AND position < (SELECT position FROM ${MESSAGES} WHERE ${BY_KEY} AND attempt_id = $3 AND status = $4)`,
    Object.values(claimOf(row)),
    { signal },
  );
  for (const old of earlier.rows<MessageRow>())
    await closeLog(db, withJsonText(old), { signal });
}

/** Closes the logs of the stopped answers that a device receives. Until then, their messages lack the log's content. */
export class StoppedLogs {
  readonly #db: Queries;
  readonly #onError: (error: Error) => void;
  /** The write for each `attempt_id`. */
  readonly #writes = new Map<unknown, Promise<void>>();

  constructor(db: Queries, onError: (error: Error) => void) {
    this.#db = db;
    this.#onError = onError;
  }

  /** Returns the writes for the rows whose logs are open. */
  close(rows: readonly MessageRow[]): Promise<void>[] {
    return rows
      .filter(
        (row) => row.status === "stopped" && row.chunks && !isPending(row),
      )
      .map((row) => {
        const write = this.#writes.get(row.attempt_id) ?? this.#write(row);
        this.#writes.set(row.attempt_id, write);
        return write;
      });
  }

  async #write(row: MessageRow): Promise<void> {
    try {
      await closeLog(this.#db, row);
    } catch (error) {
      // The next change of the rows repeats the write.
      if (Object(error).retryable) this.#writes.delete(row.attempt_id);
      else this.#onError(error as Error);
    }
  }
}

async function closeLog(
  db: Queries,
  row: MessageRow,
  options = {},
): Promise<void> {
  await keepingResults(
    row,
    (content) => {
      const { sql, params } = updateSet(
        MESSAGES,
        { ...claimOf(row), status: row.status },
        { ...content, status: "stopped" },
      );
      return db.query(`${sql} AND ${IS_OPEN}`, params, options);
    },
    row.status === "stopped" ? contentSoFar : checkpointOf,
  );
}
