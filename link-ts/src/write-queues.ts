// Sends ordered writes as the core's queues decide, and passes each outcome to its caller.
import { WriteQueue } from "./core.js";
import { KalamError, unlessAborted } from "./errors.js";
import type { HttpRequest, RawResponse } from "./failover.js";
import { checkEnvelope, type Envelope, envelopeOf, type Http } from "./http.js";
import { newRequestId } from "./request-id.js";
import { WriteAttempts } from "./resend.js";
import type { TokenSource } from "./tokens.js";

export const WRITES_PATH = "/v1/api/writes";

/** The number of queues from which an idle one is dropped for each new one. */
const QUEUES_MAX = 1_000;

/** The response body of a batch. */
interface BatchResponse {
  took: number;
  outcomes?: (Pick<Envelope, "results" | "error"> & { http_status?: number })[];
}

/** A write whose caller waits. */
interface Call {
  /** Settles the call with the result of `read`. */
  settle(read: () => Envelope): void;
  attempts: WriteAttempts;
  isAbortable: boolean;
  done: Promise<unknown>;
}

/** The queues of one client: its own, and one per impersonated user. */
export class WriteQueues {
  readonly #http: Http;
  readonly #tokens: TokenSource;
  readonly #queues = new Map<string | undefined, Queue>();

  constructor(http: Http, tokens: TokenSource) {
    this.#http = http;
    this.#tokens = tokens;
  }

  /** Queues the body of a request to `/v1/api/sql`. `isResent` says whether a request can reach the server twice. */
  send(
    user: string | undefined,
    body: string,
    isResent: boolean,
    signal: AbortSignal | undefined,
  ): Promise<Envelope> {
    let queue = this.#queues.get(user);
    if (!queue) {
      if (this.#queues.size >= QUEUES_MAX) this.#dropIdleQueue();
      queue = new Queue(this.#http, this.#tokens, isResent);
      this.#queues.set(user, queue);
    }
    return queue.push(body, signal);
  }

  /** Resolves when all writes so far have succeeded or failed. */
  settled(): Promise<unknown> {
    const calls = [...this.#queues.values()].flatMap(({ calls }) => [
      ...calls.values(),
    ]);
    return Promise.allSettled(calls.map(({ done }) => done));
  }

  #dropIdleQueue(): void {
    for (const [user, { calls }] of this.#queues)
      if (calls.size === 0) {
        this.#queues.delete(user);
        return;
      }
  }
}

/** The writes of one user. */
class Queue {
  /** The calls by the numbers of their writes. */
  readonly calls = new Map<number, Call>();
  readonly #http: Http;
  readonly #tokens: TokenSource;
  readonly #core: WriteQueue;
  /** Passes the state of a request on to its writes. It is absent if they must not be sent twice. */
  readonly #write: HttpRequest["write"];
  #isRunning = false;
  #request: AbortController | undefined;

  constructor(http: Http, tokens: TokenSource, isResent: boolean) {
    this.#http = http;
    this.#tokens = tokens;
    this.#core = new WriteQueue(isResent ? newRequestId() : undefined);
    const markUndecided = () => {
      for (const { attempts } of this.calls.values()) attempts.markUndecided();
    };
    this.#write = isResent ? { markUndecided } : undefined;
  }

  async push(body: string, signal: AbortSignal | undefined): Promise<Envelope> {
    const number = this.#core.push(body);
    let settle!: Call["settle"];
    const outcome = new Promise<() => Envelope>((resolve) => {
      settle = resolve;
    });
    const done = unlessAborted(outcome, signal);
    const attempts = new WriteAttempts();
    this.calls.set(number, { settle, attempts, isAbortable: !!signal, done });
    if (!this.#isRunning) void this.#run();
    const read = await done.catch((reason) => {
      this.calls.delete(number);
      if (this.#core.cancel(number)) this.#request?.abort();
      throw reason;
    });
    try {
      return read();
    } catch (error) {
      throw attempts.errorOf(error);
    }
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.calls.size > 0) {
      let response: RawResponse | undefined;
      let read: (index: number) => Envelope;
      try {
        response = await this.#tokens.send((token) => this.#send(token));
        if (!response) continue;
        read = outcomeOf.bind(null, response);
      } catch (error) {
        read = () => {
          throw error;
        };
      }
      const outcomes = (response?.json as BatchResponse)?.outcomes?.length ?? 0;
      this.#core
        .finish(response?.status ?? 0, outcomes)
        .forEach((number, index) => {
          this.#settle(number, () => read(index));
        });
    }
    this.#isRunning = false;
  }

  /** Sends the oldest writes. Resolves to `undefined` if there are none. */
  async #send(token: string | undefined): Promise<RawResponse | undefined> {
    for (;;) {
      const action = this.#core.nextAction(token);
      if (!action) return undefined;
      if (action.startsWith("{")) {
        // A signal slows `fetch` down, and is only needed if all writes of the request can be aborted.
        const [first] = this.calls.values();
        this.#request = first?.isAbortable ? new AbortController() : undefined;
        const signal = this.#request?.signal;
        return this.#http.post({
          path: WRITES_PATH,
          body: action,
          token,
          signal,
          write: this.#write,
        });
      }
      this.#settle(Number(action), () => {
        throw new KalamError({
          code: "INVALID_CREDENTIALS",
          message: "the write was not sent, because another user has signed in",
        });
      });
    }
  }

  #settle(number: number, read: () => Envelope): void {
    this.calls.get(number)?.settle(read);
    this.calls.delete(number);
  }
}

/** Returns the envelope of one write. A response without outcomes is the result of all writes of its request. */
function outcomeOf(response: RawResponse, index: number): Envelope {
  const { outcomes, took } = (response.json ?? {}) as BatchResponse;
  const outcome = outcomes?.[index];
  if (!outcome) return envelopeOf(response);
  const { text, requestId } = response;
  return checkEnvelope(
    { ...outcome, status: "success", took, text, outcome: index },
    { status: outcome.http_status, requestId },
  );
}
