// Converts snapshots, live changes, missed changes and the expiry of STREAM rows to `RowChanges`.
import { TIMEOUT_MAX_MS } from "./core-host.js";
import { guarded, type KalamError } from "./errors.js";
import type { StreamExpiry } from "./subscriptions.js";
import type { Row, RowChanges, SubscriptionEvent } from "./types.js";
import { toParams } from "./values.js";

/** The number of sequence numbers in one millisecond. */
const SEQS_PER_MS = 4_096;

/** The state of one `follow` call. */
export class FollowedChanges<T> {
  readonly #listener: (changes: RowChanges<T>) => void;
  readonly #onError: (error: KalamError) => void;
  #needsReset = false;
  /** For a STREAM table: its key, and the oldest live `_seq` at the local time `at`. */
  #expiry: (StreamExpiry & { at: number }) | undefined;
  /** The key and `_seq` of each STREAM row. Only the newest version of a key counts. */
  readonly #expiring = new Map<string | undefined, Row>();
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** The `_seq` that the timer waits for. */
  #timerSeq = Number.POSITIVE_INFINITY;

  constructor(
    listener: (changes: RowChanges<T>) => void,
    onError: (error: KalamError) => void,
  ) {
    this.#listener = listener;
    this.#onError = onError;
  }

  readonly handleEvent = (
    event: SubscriptionEvent<T>,
    expiry?: StreamExpiry,
  ): void => {
    if (event.type === "subscription_ack") {
      this.#needsReset ||= !event.resumed;
      this.#expiry = expiry && { ...expiry, at: performance.now() };
      if (!event.resumed) this.close();
    } else if (event.type === "initial_data_batch")
      this.#report(event.rows, []);
    else if (event.type === "live") this.#report([], []);
    else if (event.type === "change")
      this.#report(
        event.rows ?? [],
        event.rows ? [] : (event.old_values ?? []),
      );
    else if (event.type === "error") {
      this.close();
      this.#onError(event.error);
    }
  };

  readonly close = (): void => {
    clearTimeout(this.#timer);
    this.#timerSeq = Number.POSITIVE_INFINITY;
    this.#expiring.clear();
  };

  #report(rows: T[], removed: Partial<T>[]): void {
    if (this.#expiry)
      this.#track(this.#expiry.key, rows as Row[], removed as Row[]);
    const reset = this.#needsReset;
    this.#needsReset = false;
    if (reset || rows.length + removed.length > 0)
      this.#listener({ reset, rows, removed });
  }

  #track(key: string[], rows: Row[], removed: Row[]): void {
    const columns = key.length > 0 ? key : ["_seq"];
    const idOf = (row: Row) => toParams(columns.map((name) => row[name]));
    for (const row of removed) this.#expiring.delete(idOf(row));
    for (const row of rows) {
      const id = idOf(row);
      if (Number(this.#expiring.get(id)?._seq) > Number(row._seq)) continue;
      this.#expiring.set(
        id,
        Object.fromEntries([...key, "_seq"].map((name) => [name, row[name]])),
      );
      this.#schedule(Number(row._seq));
    }
  }

  /** Returns the oldest `_seq` that has not expired. */
  #oldestSeq(): number {
    const { seq = 0, at = 0 } = this.#expiry ?? {};
    return seq + (performance.now() - at) * SEQS_PER_MS;
  }

  #schedule(seq: number): void {
    if (seq >= this.#timerSeq) return;
    clearTimeout(this.#timer);
    this.#timerSeq = seq;
    // Each round visits all rows, so a large result is checked less often.
    const delayMs = Math.max(
      (seq - this.#oldestSeq()) / SEQS_PER_MS,
      this.#expiring.size / 100,
    );
    this.#timer = setTimeout(
      () => this.#expire(),
      Math.min(delayMs + 1, TIMEOUT_MAX_MS),
    );
    this.#timer.unref?.();
  }

  #expire(): void {
    const oldest = this.#oldestSeq();
    const removed: Row[] = [];
    this.#timerSeq = Number.POSITIVE_INFINITY;
    let next = Number.POSITIVE_INFINITY;
    for (const [id, row] of this.#expiring)
      if (Number(row._seq) >= oldest) next = Math.min(next, Number(row._seq));
      else if (this.#expiring.delete(id)) removed.push(row);
    this.#schedule(next);
    if (removed.length > 0)
      guarded(() =>
        this.#listener({
          reset: false,
          rows: [],
          removed: removed as Partial<T>[],
        }),
      );
  }
}
