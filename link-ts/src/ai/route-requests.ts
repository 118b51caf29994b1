// Posts the requests of one conversation to the application's route, and posts them again if no route is answering them.
import type { KalamClient } from "kalam-link";
import { isPending } from "../pending-rows.js";
import {
  BY_KEY,
  isFor,
  isUnfinished,
  MESSAGES,
  type MessageRow,
  type RequestKey,
} from "./rows.js";

export interface RouteTarget {
  api: string;
  fetch?: typeof fetch;
  repostMs?: number;
}

/** It exceeds the route's lease. */
const REPOST_MS = 15_000;
/** The wait for the first write to an answer that this device has not been watching. It exceeds the heartbeat's interval. */
const FIRST_WRITE_MS = 2_000;
const REASON_LENGTH_MAX = 500;

export class RouteRequests {
  /** Called after a post has failed. */
  onError = () => {};
  readonly #client: KalamClient;
  readonly #id: string;
  readonly #target: RouteTarget;
  /** This device's requests whose responses are open, by `request_id`. */
  readonly #open = new Map<unknown, Promise<void>>();
  /** The conversation's next answer. */
  #watched: MessageRow | undefined;
  #failure: { key: RequestKey; error: Error } | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(client: KalamClient, id: string, target: RouteTarget) {
    this.#client = client;
    this.#id = id;
    this.#target = target;
  }

  /** The failure of the last post for the next answer, until that answer's row changes. */
  get error(): Error | undefined {
    const [row, failure] = [this.#watched, this.#failure];
    return row && isFor(row, failure?.key) ? failure?.error : undefined;
  }

  dismiss(): void {
    this.#failure = undefined;
  }

  /** Posts a request that this device has committed. It needs no live query, so it also works after unmounting. */
  submit(key: RequestKey): void {
    const earlier = [...this.#open.values()];
    const run = async () => {
      if ((await this.#post(key, true)) !== 204 || !earlier[0]) return;
      // The answer may have been waiting for its turn.
      await Promise.all(earlier);
      await this.#post(key, true);
    };
    this.#open.set(
      key.request_id,
      run().then(() => void this.#open.delete(key.request_id)),
    );
  }

  /** Restarts the wait after each write to the conversation's next answer. Without one, it stops waiting. */
  watch(rows: readonly MessageRow[]): void {
    const [before, first] = [this.#watched, rows.find(isUnfinished)];
    const next = first && isPending(first) ? undefined : first;
    const isSame =
      next?.id === before?.id && next?.request_id === before?.request_id;
    if (isSame && next?._seq === before?._seq) return;
    this.#watched = next;
    if (isSame) this.dismiss();
    clearTimeout(this.#timer);
    if (next)
      this.#postLater(
        next,
        isSame || this.#open.has(next.request_id) ? Infinity : FIRST_WRITE_MS,
      );
  }

  #postLater(row: MessageRow, delayMsMax: number): void {
    const { repostMs = REPOST_MS } = this.#target;
    this.#timer = setTimeout(
      async () => {
        // A disconnected device cannot know whether the answer is being written.
        const isCurrent = await this.#client.sync().then(
          () => true,
          () => false,
        );
        if (this.#watched !== row) return;
        if (isCurrent) void this.#post(row, false);
        this.#postLater(row, Infinity);
      },
      Math.min(repostMs, delayMsMax),
    );
  }

  /** Returns the response's status once the response has ended, or `undefined` after a failure. */
  async #post(key: RequestKey, isOwn: boolean): Promise<number | undefined> {
    const { api, fetch: send = fetch } = this.#target;
    try {
      const response = await send(api, {
        method: "POST",
        headers: { "content-type": "application/json" },
        body: JSON.stringify({ conversation_id: this.#id, id: key.id }),
      });
      // A response that breaks off says nothing about the answer, whose row shows whether it continues.
      const text = await response.text().catch(() => "");
      if (response.ok) return response.status;
      const reason = reasonOf(response, text);
      // Another device, whose session may have expired, must not fail this user's request.
      if (!isOwn || response.status >= 500) throw new Error(reason);
      await this.#client.query(
        `UPDATE ${MESSAGES} SET status = 'failed', error = $4 WHERE ${BY_KEY} AND request_id = $3 AND status = 'waiting'`,
        [this.#id, key.id, key.request_id, reason],
      );
    } catch (error) {
      this.#failure = { key, error: error as Error };
      this.onError();
    }
  }
}

function reasonOf({ status, headers }: Response, text: string): string {
  return text && !headers.get("content-type")?.includes("html")
    ? [...text].slice(0, REASON_LENGTH_MAX).join("")
    : `The route responded with status ${status}.`;
}
