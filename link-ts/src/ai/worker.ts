// Answers the requests of the topic `ai.requests`. The topic's lease assigns each request to one worker.
import type {
  ConsumeOptions,
  KalamClient,
  Queries,
  TopicEvent,
} from "kalam-link";
import { PermanentError } from "../topic.js";
import { claim } from "./claim.js";
import type { AttemptOptions, ChatHandler } from "./handler.js";
import { retryAfter } from "./retries.js";
import { BY_KEY, MESSAGES } from "./rows.js";
import { runAttempt } from "./runner.js";

/**
 * Options for {@link answerChats}.
 *
 * @example
 * ```ts
 * const options: AnswerOptions = { concurrency: 64, onFailure: () => "The model is unavailable." };
 * ```
 */
export interface AnswerOptions
  extends AttemptOptions,
    Pick<ConsumeOptions, "concurrency" | "signal" | "onError"> {
  /** The number of one user's chats that this worker answers concurrently. Defaults to three quarters of `concurrency`. */
  concurrencyPerUser?: number;
}

const CONCURRENCY = 16;
/** The share of the handlers that one user can occupy by default. */
const USER_SHARE = 0.75;
/** `RETRY FAILED` redelivers the request of a failed row. */
const CLAIMABLE = "status IN ('waiting', 'running', 'failed')";

/**
 * Answers the chats of all users, until `options.signal` is aborted. Requires the role `service`.
 *
 * @example
 * ```ts
 * await answerChats(client, {}, async ({ messages, signal }) =>
 *   streamText({ model, messages: await convertToModelMessages(messages), abortSignal: signal }),
 * );
 * ```
 */
export function answerChats(
  service: KalamClient,
  options: AnswerOptions,
  handler: ChatHandler,
): Promise<void> {
  const {
    concurrency = CONCURRENCY,
    concurrencyPerUser = Math.ceil(concurrency * USER_SHARE),
  } = options;
  return service.consume(
    "ai.requests",
    {
      ...options,
      concurrency,
      concurrencyPerUser,
      group: "assistant",
      runWhile: ({ row }) => [
        `SELECT id FROM ${MESSAGES} WHERE ${BY_KEY} AND status <> 'stopped'`,
        [row.conversation_id, row.id],
      ],
    },
    (event) => handle(service.as(event.user), event, options, handler),
  );
}

async function handle(
  db: Queries,
  { user, row: key, attempt, signal }: TopicEvent,
  options: AnswerOptions,
  handler: ChatHandler,
): Promise<void> {
  const claimed = await claim(
    db,
    [key.conversation_id, key.id],
    CLAIMABLE,
    signal,
  );
  if (!claimed) return;
  const context = { user, db, seq: String(key._seq), attempt, signal };
  const failure = await runAttempt(claimed, context, options, handler);
  if (!failure) return;
  const { error, isFinal } = failure;
  if (isFinal)
    throw new PermanentError(Object(error).message ?? String(error), {
      cause: error,
    });
  const delaySeconds = retryAfter(error);
  throw delaySeconds >= 0
    ? Object.assign(error as object, { delaySeconds })
    : error;
}
