// Orders the optimistic writes of a TanStack DB collection per row.
/** A write to one row. */
export interface Mutation {
  key: unknown;
  type: "insert" | "update" | "delete";
}

/** The progress of a queued write. */
interface QueuedWrite {
  /**
   * Settles with the server's response. Rejects if the row's insert failed, because a row with that key is then
   * somebody else's.
   */
  responded: Promise<unknown>;
  /** Resolves when this write and all earlier writes to its rows have finished. */
  finished: Promise<unknown>;
}

/** A queue that applies the writes to each row in the order in which they were made. */
export class RowWriteQueue {
  /** The latest unfinished write of each row. */
  readonly #last = new Map<unknown, QueuedWrite>();

  /**
   * Calls `send` once the server has responded to earlier writes to the same rows, and `end` once those have finished.
   * If this write finished first, their optimistic state would reappear.
   */
  async take<A>(
    mutations: readonly Mutation[],
    send: () => Promise<A>,
    end: (response: Promise<A>) => Promise<unknown>,
  ): Promise<void> {
    const before = mutations.flatMap(({ key }) => this.#last.get(key) ?? []);
    const earlierResponded = Promise.all(
      before.map(({ responded }) => responded),
    );
    const earlierFinished = Promise.all(before.map(({ finished }) => finished));
    const response = earlierResponded.then(send);
    const ended = Promise.all([
      response,
      earlierFinished.then(() => end(response)),
    ]);
    const isInsert = mutations.some(({ type }) => type === "insert");
    const write = {
      responded: isInsert
        ? response
        : earlierResponded.then(() => settled(response)),
      finished: earlierFinished.then(() => settled(ended)),
    };
    for (const { key } of mutations) this.#last.set(key, write);
    void settled(write.responded);
    void write.finished.then(() => {
      for (const { key } of mutations)
        if (this.#last.get(key) === write) this.#last.delete(key);
    });
    await ended;
  }
}

/** Resolves when `promise` settles. */
async function settled(promise: Promise<unknown>): Promise<void> {
  await promise.catch(() => {});
}
