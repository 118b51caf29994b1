// Implements `streamInto`: batches the chunks of a streamed string into few writes, which send only the new text.
import {
  appendTo,
  invalid,
  type Statement,
  updateSet,
} from "./build-statements.js";
import { TIMEOUT_MAX_MS } from "./core-host.js";
import { KalamError, unlessAborted } from "./errors.js";
import { newRequestId } from "./request-id.js";
import {
  OUTAGE_PAUSE_MS_MAX,
  PAUSE_MS as RETRY_PAUSE_MS,
} from "./retry-rules.js";
import type { StreamBatches } from "./stream-batches.js";
import type { QueryOptions, Row } from "./types.js";
import { toCheckedParams } from "./values.js";

/**
 * Options for {@link Queries.streamInto}.
 *
 * @example
 * ```ts
 * const options: PiecesOptions = { pauseMs: 200, signal: AbortSignal.timeout(60_000) };
 * await client.streamInto("chat.messages", { id: 7n }, "body", ["Mountains", " or", " the sea?"], options);
 * ```
 */
export interface PiecesOptions
  extends Omit<QueryOptions, "requestId" | "ordered" | "sync"> {
  /** The pause between writes, in milliseconds. Defaults to 50, and is multiplied by the number of whole megabytes written, if that is larger than 1. A client's streams with the same pause share their requests. */
  pauseMs?: number;
}

/** The default pause. Twenty updates per second look smooth. */
const PAUSE_MS = 50;

/** The length of text per pause. The server copies a whole row for each append, so a longer text is written less often. */
const LENGTH_PER_PAUSE = 1_000_000;

/** How long a stream retries temporary failures. */
const RETRY_MS_MAX = 60_000;

/** The length of the longest parameters that join a batch. */
const BATCHED_LENGTH_MAX = 2_048;

/** The means by which a stream sends its statements. */
interface Transport {
  batches: StreamBatches;
  namespace: string | undefined;
  signal: AbortSignal | undefined;
  checkUser: () => void;
  /** Returns false while the URL may be wrong. It is absent inside a transaction, which any error fails. */
  canRetry: (() => boolean) | undefined;
  /** Returns the SQL and the JSON parameters, with the impersonated user. */
  encode(statement: Statement): [string, string | undefined];
  /** Sends a statement alone, and returns the number of changed rows. */
  run(
    sql: string,
    params: string | undefined,
    id?: { requestId: string },
  ): Promise<number>;
}

/** Stores the text that `take` returns, and resolves to all text so far. A retry calls `take` again for more. */
type Write = (take: () => string) => Promise<string>;

/**
 * Returns a function that adds text to a column. The first call sets the column, and later calls append. If an append does not
 * change the same number of rows, because it was resent or another client has changed the column, the whole text is set again.
 */
export function columnWriter(
  table: string,
  where: Row,
  column: string,
  { batches, namespace, signal, checkUser, canRetry, encode, run }: Transport,
): Write {
  const [sql, template = ""] = encode(appendTo(table, where, column, "", 0));
  const keyAndUser = template.slice('["",0'.length);
  const head = JSON.stringify({ sql, namespace_id: namespace });
  const target = { head, key: head, signal, checkUser };
  let isBatched = true;
  // Reading a part of a concatenated string would copy all of it, so the new text is kept separately.
  let text = "";
  let suffix = "";
  let codePoints = 0;
  let rows = 0;
  const append = async () => {
    signal?.throwIfAborted();
    const params = `${toCheckedParams([suffix])?.slice(0, -1)},${codePoints}${keyAndUser}`;
    if (isBatched && params.length <= BATCHED_LENGTH_MAX)
      try {
        const count = await unlessAborted(batches.run(target, params), signal);
        if (count !== undefined) return count;
      } catch (error) {
        if ((error as KalamError)?.retryable) throw error;
        // The server lacks the route or cannot batch the statement, or a stream of the batch belongs to a previous user.
        isBatched = false;
      }
    return run(sql, params).catch((error) => {
      // The server rejects the statement if the column does not have the type TEXT.
      if (error?.status !== 400) throw error;
    });
  };
  const retried = async <T>(attempt: () => Promise<T>) => {
    for (let since: number | undefined; ;)
      try {
        return await attempt();
      } catch (error) {
        since ??= Date.now();
        const failingMs = Date.now() - since;
        const isTemporary = error instanceof KalamError && error.retryable;
        if (!canRetry?.() || !isTemporary || failingMs > RETRY_MS_MAX)
          throw error;
        const pauseMs = Math.min(
          Math.max(failingMs / 4, RETRY_PAUSE_MS),
          OUTAGE_PAUSE_MS_MAX,
        );
        await unlessAborted(
          new Promise((resolve) => setTimeout(resolve, pauseMs)),
          signal,
        );
      }
  };
  return async (take) => {
    const appendAll = () => {
      suffix += take();
      return append();
    };
    if (rows === 0 || (await retried(appendAll)) !== rows) {
      suffix += take();
      const set = encode(updateSet(table, where, { [column]: text + suffix }));
      // The id keeps a delayed attempt from undoing later appends.
      const id = canRetry ? { requestId: newRequestId() } : undefined;
      rows = await retried(() => run(...set, id));
    }
    if (rows === 0)
      throw new KalamError({
        code: "NOT_FOUND",
        message: `${table} has no such row`,
      });
    for (const _ of suffix) codePoints += 1;
    text += suffix;
    suffix = "";
    return text;
  };
}

/**
 * Calls `write` for the new text, one call at a time. The first and the last call do not wait for a tick. No write is in
 * flight when the returned promise settles, unless it was aborted.
 */
export async function writePieces(
  pieces: AsyncIterable<unknown> | Iterable<unknown>,
  write: Write,
  batches: StreamBatches,
  { pauseMs = PAUSE_MS, signal }: PiecesOptions,
): Promise<string> {
  const decoder = new TextDecoder();
  let unsent = "";
  /** The first half of a surrogate pair, until its second half arrives. */
  let half = "";
  let written = "";
  let isDone = false;
  let endPause = () => {};
  /** The running write loop. It stays set after a failure, so that the error is rethrown. */
  let writing: Promise<void> | undefined;
  let hasFailed = false;
  const take = () => {
    const taken = unsent;
    unsent = "";
    return taken;
  };
  const catchUp = async () => {
    while (unsent && !isDone) {
      const pauses = Math.max(Math.floor(written.length / LENGTH_PER_PAUSE), 1);
      const tick = new Promise<void>((resolve) => {
        endPause = resolve;
        batches.onTick(Math.min(pauseMs * pauses, TIMEOUT_MAX_MS), resolve);
      });
      if (written) await tick;
      if (!isDone) written = await write(take);
    }
    writing = undefined;
  };
  const stopWriting = async () => {
    isDone = true;
    endPause();
    await writing;
  };
  try {
    for await (const piece of pieces) {
      signal?.throwIfAborted();
      if (hasFailed) await writing;
      const decoded = ArrayBuffer.isView(piece)
        ? decoder.decode(piece as Uint8Array, { stream: true })
        : String(piece ?? "");
      // An object without its own `toString` would be stored as "[object Object]".
      if (decoded === {}.toString.call(piece) && decoded !== piece)
        throw invalid("a piece has the type object, not string");
      const added = half + decoded;
      const whole = added.replace(/[\ud800-\udbff]$/, "");
      half = added.slice(whole.length);
      unsent += whole;
      if (writing || !whole) continue;
      writing = catchUp();
      writing.catch(() => {
        hasFailed = true;
      });
    }
    // Some model clients end their stream without an error when they are aborted.
    signal?.throwIfAborted();
    // Rejects a text that ends within a surrogate pair.
    toCheckedParams([half]);
  } catch (error) {
    try {
      await stopWriting();
      if (unsent && !signal?.aborted) await write(take);
    } catch {
      // A failure to store the earlier text must not hide the first error.
    }
    throw error;
  }
  await stopWriting();
  unsent += decoder.decode();
  return unsent || !written ? write(take) : written;
}
