// Encodes a chunk that replaces an earlier one as their difference. A log of whole drafts would grow quadratically.
import type { UIMessageChunk } from "ai";

type Key = string | number;

/** Sets the value at `path`, or replaces all of its string except the first `keepsStart` and the last `keepsEnd` code units. */
type Edit =
  | [path: Key[], value: unknown]
  | [path: Key[], text: string, keepsStart: number, keepsEnd: number];

/** A line of the log. */
export interface Splice {
  type: "splice";
  /** The `draftKey` of both chunks. */
  of: string;
  edits: Edit[];
}

/** Returns a name that a chunk shares with the chunks that it replaces. A tool's final output is always logged whole. */
export function draftKey(chunk: UIMessageChunk): string | undefined {
  if (chunk.type === "tool-output-available")
    return chunk.preliminary ? `tool ${chunk.toolCallId}` : undefined;
  const { type, id, transient } = Object(chunk);
  if (!type.startsWith("data-") || !id) return;
  // A transient chunk does not replace a part.
  return `${transient ? "transient " : ""}${type} ${id}`;
}

/** Returns whether the chunk removes the parts of its step. */
export function isResetStep({ type }: UIMessageChunk): boolean {
  return type === "reset-step";
}

/** Returns the edits that turn one JSON value into another. */
export function editsOf(old: unknown, next: unknown, path: Key[] = []): Edit[] {
  if (old === next) return [];
  if (typeof old === "string" && typeof next === "string")
    return [[path, ...spliceOf(old, next)]];
  if (!keepsKeys(old, next)) return [[path, next]];
  const entries: [Key, unknown][] = Array.isArray(next)
    ? [...next.entries()]
    : Object.entries(next as object);
  return entries.flatMap(([key, value]) => {
    const before = Object.hasOwn(Object(old), key)
      ? Object(old)[key]
      : undefined;
    return editsOf(before, value, [...path, key]);
  });
}

/** Returns a copy with the edits. The AI SDK keeps the original. */
export function applyEdits<T>(value: T, edits: readonly Edit[]): T {
  return edits.reduce(
    (current, edit) => applyEdit(current, edit, 0),
    value as unknown,
  ) as T;
}

function applyEdit(old: unknown, edit: Edit, depth: number): unknown {
  const key = edit[0][depth];
  if (key === undefined) {
    if (edit.length === 2) return edit[1];
    const [, text, keepsStart, keepsEnd] = edit;
    const before = old as string;
    return (
      before.slice(0, keepsStart) +
      text +
      before.slice(before.length - keepsEnd)
    );
  }
  const value = applyEdit(Object(old)[key], edit, depth + 1);
  if (!Array.isArray(old)) return { ...(old as object), [key]: value };
  const items = [...old];
  items[Number(key)] = value;
  return items;
}

/** Returns whether both values are arrays or both are objects, and `next` has all keys of `old`. */
function keepsKeys(old: unknown, next: unknown): boolean {
  if (Array.isArray(old) || Array.isArray(next))
    return (
      Array.isArray(old) && Array.isArray(next) && old.length <= next.length
    );
  return (
    Object(old) === old &&
    Object(next) === next &&
    Object.keys(old as object).every((key) =>
      Object.hasOwn(next as object, key),
    )
  );
}

function spliceOf(old: string, next: string): [string, number, number] {
  const shorter = Math.min(old.length, next.length);
  // Most drafts only grow, and this comparison is much faster than the loop.
  let start = next.slice(0, old.length) === old ? old.length : 0;
  while (start < shorter && old[start] === next[start]) start += 1;
  let end = 0;
  while (start + end < shorter && old.at(-end - 1) === next.at(-end - 1))
    end += 1;
  return [next.slice(start, next.length - end), start, end];
}
