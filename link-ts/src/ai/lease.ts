// A route's lease on an answer. It lasts for a fixed time after the last write to the answer's row.
import type { Queries } from "kalam-link";
import { KalamError } from "../errors.js";
import { claimOf } from "./claim.js";
import { MESSAGES, type MessageRow } from "./rows.js";

const HEARTBEAT_MS = 1_000;
const HEARTBEAT_TIMEOUT_MS = 10_000;

/** The condition that an answer is the next of its conversation, and has no lease. `$1` is the conversation, and `$3` the lease's duration. */
export const IS_FREE = `(status = 'waiting' OR (status = 'running' AND seq_time(_seq) <= NOW() - $3::BIGINT * INTERVAL '1 millisecond'))
  AND position = (SELECT min(position) FROM ${MESSAGES} WHERE conversation_id = $1 AND status IN ('waiting', 'running'))`;

/** The lease of one attempt, which heartbeats extend until `release`. */
export class Lease {
  readonly #db: Queries;
  readonly #row: MessageRow;
  readonly #durationMs: number;
  readonly #lost = new AbortController();
  #extendedAt = Date.now();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #isReleased = false;

  constructor(db: Queries, row: MessageRow, durationMs: number) {
    this.#db = db;
    this.#row = row;
    this.#durationMs = durationMs;
    this.#schedule();
  }

  /** Aborted once the row no longer belongs to the attempt, or once heartbeats have failed for the lease's duration. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  release(): void {
    this.#isReleased = true;
    clearTimeout(this.#timer);
  }

  #schedule(): void {
    this.#timer = setTimeout(async () => {
      const reason = await this.#extend();
      if (this.#isReleased) return;
      if (reason) this.#lost.abort(reason);
      else this.#schedule();
    }, HEARTBEAT_MS);
  }

  /** Writes the row without changing a value. Returns the reason if the lease is lost. */
  async #extend(): Promise<unknown> {
    const sentAt = Date.now();
    try {
      const signal = AbortSignal.timeout(HEARTBEAT_TIMEOUT_MS);
      const count = await this.#db.update(
        MESSAGES,
        claimOf(this.#row),
        { status: "running" },
        { signal },
      );
      if (count === 0)
        return new KalamError({
          code: "CANCELLED",
          message: "the answer has been stopped, deleted or taken over",
        });
      this.#extendedAt = sentAt;
    } catch (error) {
      if (Date.now() - this.#extendedAt >= this.#durationMs) return error;
    }
  }
}
