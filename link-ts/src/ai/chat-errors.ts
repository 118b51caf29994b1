// The errors of a conversation that the AI SDK does not know, because they happen outside its requests.
import type { KalamClient } from "kalam-link";
import { KalamError } from "../errors.js";
import { isPending } from "../pending-rows.js";
import { FAILED, isUnfinished, type MessageRow } from "./rows.js";
import type { ChatHelpers } from "./store.js";

/** A request that has failed or waits for a worker, and its error until that is dismissed. */
interface RequestProblem {
  name: string;
  error?: Error | undefined;
  timer?: ReturnType<typeof setTimeout>;
}

export class ChatErrors {
  /** The failure of this device's last write or request for a link. */
  own: Error | undefined;
  readonly #client: KalamClient;
  readonly #chat: ChatHelpers;
  readonly #claimTimeoutMs: number;
  readonly #onChange: () => void;
  #failed: RequestProblem | undefined;
  #waiting: RequestProblem | undefined;

  constructor(
    client: KalamClient,
    chat: ChatHelpers,
    claimTimeoutMs: number,
    onChange: () => void,
  ) {
    this.#client = client;
    this.#chat = chat;
    this.#claimTimeoutMs = claimTimeoutMs;
    this.#onChange = onChange;
  }

  /** The error that the rows imply. */
  get stored(): Error | undefined {
    return this.#failed?.error ?? this.#waiting?.error;
  }

  report(error: Error): void {
    this.own = error;
  }

  dismiss(): void {
    this.own = undefined;
    delete this.#failed?.error;
    delete this.#waiting?.error;
  }

  close(): void {
    clearTimeout(this.#waiting?.timer);
    this.#waiting = undefined;
  }

  update(rows: readonly MessageRow[]): void {
    const last = rows.at(-1);
    if (last?.status !== "failed") {
      if (this.#failed?.error) this.#chat.clearError();
      this.#failed = undefined;
    } else if (this.#failed?.name !== nameOf(last))
      this.#failed = {
        name: nameOf(last),
        error: new Error(last.error ?? FAILED),
      };

    const next = rows.find(isUnfinished);
    if (next?.status !== "waiting" || isPending(next)) this.close();
    else if (this.#waiting?.name !== nameOf(next)) this.#awaitClaim(next);
  }

  #awaitClaim(row: MessageRow): void {
    this.close();
    const waiting: RequestProblem = { name: nameOf(row) };
    this.#waiting = waiting;
    if (this.#claimTimeoutMs === 0) return;
    const report = () => {
      waiting.error = new KalamError({
        code: "UNCLAIMED",
        message: "The answer has not started yet.",
        hint: "run `answerChats` or set `api`, and sign in with the role `user`, because workers receive no requests of other roles",
      });
      this.#onChange();
    };
    // A disconnected device cannot know whether the request still waits.
    const check = () => this.#client.sync().then(report, () => {});
    waiting.timer = setTimeout(check, this.#claimTimeoutMs);
  }
}

function nameOf({ id, request_id }: MessageRow): string {
  return `${id} ${request_id}`;
}
