// Lets the streams of one client write on the same tick, and combines their appends into few requests.
import type { RawResponse } from "./failover.js";
import { errorOf } from "./http.js";

const ROWS_MAX = 512;

/** A statement that a stream repeats. */
export interface BatchTarget {
  /** The JSON object with the SQL and its namespace. */
  head: string;
  /** `head`, followed by the Raft group of the stream's row once the server has named it. */
  key: string;
  signal: AbortSignal | undefined;
  /** Throws if the stream belongs to a previous user. */
  checkUser: () => void;
}

/** Sends a batch, unless `checkUser` throws. */
type Post = (body: string, checkUser: () => void) => Promise<RawResponse>;

interface BatchRow {
  target: BatchTarget;
  params: string;
  resolve(count: number | undefined): void;
  reject(error: unknown): void;
}

/** The ticks and the open batches of a client. */
export class StreamBatches {
  readonly #post: Post | undefined;
  /** The running timer of each interval, and the streams that wait for it. */
  readonly #ticks = new Map<
    number,
    [ReturnType<typeof setTimeout>, (() => void)[]]
  >();
  readonly #open = new Map<string, BatchRow[]>();
  #streams = 0;

  /** Without `post`, every append is sent alone. */
  constructor(post?: Post) {
    this.#post = post;
  }

  /** Runs a stream. The timers stop with the last stream, so that they do not keep the process alive. */
  async during<T>(stream: () => Promise<T>): Promise<T> {
    this.#streams += 1;
    try {
      return await stream();
    } finally {
      if (--this.#streams === 0) {
        for (const [timer] of this.#ticks.values()) clearTimeout(timer);
        this.#ticks.clear();
      }
    }
  }

  /** Calls `wake` on the next tick, or immediately if the client has been idle for `pauseMs`. */
  onTick(pauseMs: number, wake: () => void): void {
    const tick = (due: (() => void)[]) => {
      this.#ticks.delete(pauseMs);
      if (due.length === 0) return;
      const next: typeof due = [];
      this.#ticks.set(pauseMs, [setTimeout(() => tick(next), pauseMs), next]);
      for (const wake of due) wake();
    };
    const running = this.#ticks.get(pauseMs);
    if (running) running[1].push(wake);
    else tick([wake]);
  }

  /** Runs an idempotent statement in a batch. Resolves to its row count, or to `undefined` if it must be sent alone. */
  run(target: BatchTarget, params: string): Promise<number | undefined> {
    return new Promise((resolve, reject) =>
      this.#add({ target, params, resolve, reject }),
    );
  }

  #add(row: BatchRow): void {
    const { head, key } = row.target;
    const open = this.#open.get(key);
    if (open && open.length < ROWS_MAX) {
      open.push(row);
      return;
    }
    const rows = [row];
    this.#open.set(key, rows);
    // The other streams that the tick has woken run first.
    queueMicrotask(() => {
      this.#open.delete(key);
      this.#send(head, rows).catch((error) => {
        for (const { reject } of rows) reject(error);
      });
    });
  }

  async #send(head: string, rows: BatchRow[]): Promise<void> {
    const response =
      rows.length > 1
        ? await this.#post?.(
            `${head.slice(0, -1)},"rows":[${rows.map(({ params }) => params)}]}`,
            () => {
              for (const { target } of rows) target.checkUser();
            },
          )
        : undefined;
    if (response && response.status !== 200) throw errorOf(response);
    const { counts, groups } = (response?.json ?? {}) as Record<
      string,
      (number | null)[]
    >;
    rows.forEach((row, index) => {
      const { target } = row;
      const isRegrouped = groups && target.key === head;
      if (groups) target.key = head + groups[index];
      if (isRegrouped && !target.signal?.aborted) this.#add(row);
      else row.resolve(counts?.[index] ?? undefined);
    });
  }
}
