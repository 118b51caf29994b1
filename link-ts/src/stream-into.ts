// Implements `streamInto`: batches the chunks of a streamed string into few writes, which send only the new text.
import {
  appendTo,
  invalid,
  type Statement,
  updateSet,
} from "./build-statements.js";
import { KalamError } from "./errors.js";
import type { QueryOptions, Row } from "./types.js";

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
  /** The pause between writes, in milliseconds. Defaults to 50. */
  pauseMs?: number;
}

/** The default pause. Twenty updates per second look smooth. */
const PAUSE_MS = 50;

/**
 * Returns a function that stores ever longer prefixes of a text in a column. `run` returns the number of changed rows.
 *
 * The first call sets the column, and later calls append. If an append does not change the same number of rows, because it
 * was resent or another client has changed the column, the whole text is set again.
 */
export function columnWriter(
  table: string,
  where: Row,
  column: string,
  run: (statement: Statement) => Promise<number>,
): (text: string) => Promise<void> {
  let units = 0;
  let codePoints = 0;
  let rows = 0;
  const append = (suffix: string) =>
    run(appendTo(table, where, column, suffix, codePoints)).catch((error) => {
      // The server rejects the statement if the column does not have the type TEXT.
      if (error?.status !== 400) throw error;
    });
  return async (text) => {
    const suffix = text.slice(units);
    if (units === 0 || (await append(suffix)) !== rows)
      rows = await run(updateSet(table, where, { [column]: text }));
    if (rows === 0)
      throw new KalamError({
        code: "NOT_FOUND",
        message: `${table} has no such row`,
      });
    units = text.length;
    codePoints += [...suffix].length;
  };
}

/**
 * Calls `write` with the text received so far, one call at a time. No write is in flight when the returned promise
 * settles.
 */
export async function writePieces(
  pieces: AsyncIterable<unknown> | Iterable<unknown>,
  write: (text: string) => Promise<void>,
  { pauseMs = PAUSE_MS, signal }: PiecesOptions,
): Promise<string> {
  const decoder = new TextDecoder();
  let text = "";
  /** The first half of a surrogate pair, until its second half arrives. */
  let half = "";
  let written: string | undefined;
  let isDone = false;
  let endPause = () => {};
  /** The running write loop. It stays set after a failure, so that the error is rethrown. */
  let writing: Promise<void> | undefined;
  let hasFailed = false;
  const catchUp = async () => {
    while (written !== text && !isDone) {
      written = text;
      await write(text);
      if (!isDone)
        await new Promise<void>((resolve) => {
          const timer = setTimeout(resolve, pauseMs);
          endPause = () => {
            clearTimeout(timer);
            resolve();
          };
        });
    }
    writing = undefined;
  };
  try {
    for await (const piece of pieces) {
      signal?.throwIfAborted();
      if (hasFailed) break;
      const decoded = ArrayBuffer.isView(piece)
        ? decoder.decode(piece as Uint8Array, { stream: true })
        : String(piece ?? "");
      // An object without its own `toString` would be stored as "[object Object]".
      if (decoded === {}.toString.call(piece) && decoded !== piece)
        throw invalid("a piece has the type object, not string");
      const added = half + decoded;
      const whole = added.replace(/[\ud800-\udbff]$/, "");
      half = added.slice(whole.length);
      text += whole;
      if (writing || !whole) continue;
      writing = catchUp();
      writing.catch(() => {
        hasFailed = true;
      });
    }
  } finally {
    isDone = true;
    endPause();
    await writing;
  }
  text += half + decoder.decode();
  if (written !== text) await write(text);
  return text;
}
