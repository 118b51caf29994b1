// Answers one request in an HTTP route, with web APIs only. The chunks reach the devices through the row, not the response.
import type { KalamClient, Queries } from "kalam-link";
import { invalid } from "../build-statements.js";
import { guarded, unlessAborted } from "../errors.js";
import { type Claim, claim } from "./claim.js";
import type { AttemptOptions, ChatHandler } from "./handler.js";
import { IS_FREE, Lease } from "./lease.js";
import { retryAfter } from "./retries.js";
import { attemptOf } from "./rows.js";
import { runAttempt } from "./runner.js";

/**
 * Options for {@link answerRequest}.
 *
 * @example
 * ```ts
 * const options: RouteOptions = { service: client, user: "ada", attemptsMax: 2 };
 * ```
 */
export interface RouteOptions extends AttemptOptions {
  /** A client with the role `service`. */
  service: KalamClient;
  /** The name of the user whom your route has authenticated. Never take it from the request's body. */
  user: string;
  /** Keeps the process running after the device has disconnected, such as `after` of Next.js. */
  waitUntil?: (work: Promise<void>) => void;
  /** The time without a write after which another request can take over an answer. Defaults to 10,000. An attempt writes every second. */
  leaseMs?: number;
  /** Called when an attempt fails. Defaults to logging the error with `console.error`. */
  onError?: (error: unknown) => void;
}

const LEASE_MS = 10_000;
/** The interval of the newlines that keep proxies from closing an idle response. */
const KEEP_ALIVE_MS = 5_000;
/** The longest pause between attempts, unless the provider asks for another. The first pause is one second. */
const BACKOFF_SECONDS_MAX = 30;
/** The condition of a retry, which continues the lease of the attempt `$3`. */
const IS_OWN = "status = 'running' AND attempt_id = $3";

/**
 * Answers the request that a transport with the option `api` has posted. The response has the status 200 and stays open until
 * the answer has ended. It has 204 if the answer has ended, another request is running it, or an earlier answer is unfinished.
 *
 * @example
 * ```ts
 * const post = (request: Request, user: string) =>
 *   answerRequest(request, { service: client, user }, async ({ messages, signal }) =>
 *     streamText({ model, messages: await convertToModelMessages(messages), abortSignal: signal }),
 *   );
 * ```
 */
export async function answerRequest(
  request: Request,
  options: RouteOptions,
  handler: ChatHandler,
): Promise<Response> {
  const {
    service,
    user,
    waitUntil,
    leaseMs = LEASE_MS,
    onError = (error) => console.error(error),
  } = options;
  if (typeof user !== "string" || !user)
    throw invalid("`user` must be the name of the signed-in user");
  const key = await keyOf(request);
  if (!key)
    return new Response(
      "Post the `conversation_id` and the `id` of an answer as JSON.",
      { status: 400 },
    );
  const db = service.as(user);
  const claimed = await claim(db, [...key, leaseMs], IS_FREE);
  if (!claimed) return new Response(null, { status: 204 });
  const report = (error: unknown) => guarded(() => onError(error));
  const work = runAttempts(
    db,
    claimed,
    { ...options, leaseMs, onError: report },
    handler,
  ).catch(report);
  waitUntil?.(work);
  return openUntil(work);
}

/** Requires JSON, because another site can post a form with the user's cookies. */
async function keyOf(request: Request): Promise<string[] | undefined> {
  if (!/^application\/json\b/i.test(request.headers.get("content-type") ?? ""))
    return;
  const body = await request.json().catch(() => undefined);
  const key = [body?.conversation_id, body?.id];
  return key.every((value) => typeof value === "string") ? key : undefined;
}

async function runAttempts(
  db: Queries,
  first: Claim,
  options: RouteOptions & Required<Pick<RouteOptions, "leaseMs" | "onError">>,
  handler: ChatHandler,
): Promise<void> {
  const { user, leaseMs, onError } = options;
  // The user can rewrite the row's attempt number, so only the attempts of this HTTP request share a charge.
  const seq = String(first.row._seq);
  let claimed: Claim | undefined = first;
  for (let attempt = attemptOf(first.row); claimed; attempt += 1) {
    const { conversation_id, id, attempt_id } = claimed.row;
    const lease = new Lease(db, claimed.row, leaseMs);
    const { signal } = lease;
    try {
      const failure = await runAttempt(
        claimed,
        { user, db, seq, attempt, signal },
        options,
        handler,
      );
      if (failure) onError(failure.error);
      if (!failure || failure.isFinal) return;
      await pause(failure.error, attempt, signal);
    } catch (error) {
      // Stop is not an error.
      if (error === signal.reason && Object(error).code === "CANCELLED") return;
      throw error;
    } finally {
      lease.release();
    }
    claimed = await claim(db, [conversation_id, id, attempt_id], IS_OWN);
  }
}

function pause(
  error: unknown,
  attempt: number,
  signal: AbortSignal,
): Promise<unknown> {
  const asked = retryAfter(error);
  const seconds =
    asked >= 0 ? asked : Math.min(2 ** (attempt - 1), BACKOFF_SECONDS_MAX);
  return unlessAborted(
    new Promise((resolve) => setTimeout(resolve, seconds * 1_000)),
    signal,
  );
}

/** Platforms limit the time after a response more strictly than the time of an open response. */
function openUntil(work: Promise<void>): Response {
  let timer: ReturnType<typeof setInterval>;
  let isCancelled = false;
  const body = new ReadableStream<Uint8Array>({
    start(controller) {
      const send = () => controller.enqueue(new TextEncoder().encode("\n"));
      send();
      timer = setInterval(send, KEEP_ALIVE_MS);
      void work.then(() => {
        clearInterval(timer);
        if (!isCancelled) controller.close();
      });
    },
    cancel() {
      isCancelled = true;
      clearInterval(timer);
    },
  });
  return new Response(body, {
    headers: {
      "content-type": "text/plain",
      "cache-control": "no-store, no-transform",
    },
  });
}
