// A text that comes piece by piece, in few writes.
import type { QueryOptions } from "./types.js";

/**
 * What `streamInto` may be told.
 *
 * @example
 * ```ts
 * const options: PiecesOptions = { pauseMs: 200, signal: AbortSignal.timeout(60_000) };
 * await client.streamInto("chat.messages", { id: 7n }, "body", ["Mountains", " or", " the sea?"], options);
 * ```
 */
export interface PiecesOptions extends Omit<QueryOptions, "requestId"> {
  /** After each write but the last, in ms (50). */
  pauseMs?: number;
}

/** Twenty steps a second look fluent. */
const PAUSE_MS = 50;

/** Calls `write` with the text so far, one call at a time. None is under way when this has ended, well or not. */
export async function writePieces(
  pieces: AsyncIterable<string> | Iterable<string>,
  write: (text: string) => Promise<void>,
  { pauseMs = PAUSE_MS, signal }: PiecesOptions,
): Promise<string> {
  let text = "";
  let written: string | undefined;
  let isOver = false;
  let endPause = () => {};
  /** Stays once it has failed. */
  let writing: Promise<void> | undefined;
  let hasFailed = false;
  const catchUp = async () => {
    while (written !== text && !isOver) {
      written = text;
      await write(text);
      if (!isOver)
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
      text += piece;
      if (writing || written === text) continue;
      writing = catchUp();
      writing.catch(() => {
        hasFailed = true;
      });
    }
  } finally {
    isOver = true;
    endPause();
    await writing;
  }
  if (written !== text) await write(text);
  return text;
}
