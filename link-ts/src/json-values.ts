// Parses JSON columns so that a value can be written back unchanged. The client does not know a parameter's type, so a string
// is always JSON text, and `null` is always NULL. A JSON string or a JSON null therefore stays text.
import { KalamError } from "./errors.js";
import { parseExactly, replaceNumbers } from "./timestamps.js";

const SHARED = Symbol.for("kalam-link.json");

/**
 * The property in which an object or array lists the inexact values below it. It is enumerable, so that `{ ...doc }` has it
 * too. JSON and `Object.keys` ignore symbols.
 */
const INEXACT = Symbol.for("kalam-link.inexact");

type Container = Record<string, unknown> & { [INEXACT]?: unknown[] };

/** The text of a JSON value, or those of the elements of a `JSON[]`. */
type Source = string | (string | null)[];

/** Returns the source of each parsed object and array. Each bundle has its own copy of this module, and they must share one map. */
export function jsonSources(): WeakMap<object, Source> {
  const scope = globalThis as { [SHARED]?: WeakMap<object, Source> };
  scope[SHARED] ??= new WeakMap();
  return scope[SHARED];
}

/** Parses the text of a JSON cell. An unsafe integer becomes a string, which keeps its digits. */
export function readJson(cell: unknown): unknown {
  if (typeof cell !== "string") return cell;
  let value: unknown;
  try {
    value = /\d{16}/.test(cell) ? parseExactly(cell) : JSON.parse(cell);
  } catch {
    // A pending write can have any text, until the server rejects it.
    return cell;
  }
  if (typeof value === "object" && value !== null) {
    jsonSources().set(value, cell);
    if (/[\d.]{16}/.test(cell)) {
      const blanked = replaceNumbers(cell, (n) => (isExact(n) ? n : "null"));
      if (blanked !== cell) markInexact(value, JSON.parse(blanked));
    }
    return value;
  }
  const isNumber = typeof value === "number" && isExact(cell.trim());
  return isNumber || typeof value === "boolean" ? value : cell;
}

/** Returns the cell that an unchanged value was read from, or `undefined` if the value must be serialized. */
export function sourceOf(
  value: object,
  serialize: (value: unknown) => string,
): Source | undefined {
  const source = jsonSources().get(value);
  if (source === undefined) return;
  const isLossy = [source].flat().some(hasInexactNumber);
  // `= ANY($1)` needs an array, and not its text.
  if (Array.isArray(value) && !isLossy) return;
  const original = Array.isArray(source)
    ? source.map(readJson)
    : readJson(source);
  if (serialize(value) === serialize(original)) return source;
  if (isLossy) throw inexactError();
}

/** Throws if a copy of a parsed value, or a value that contains one, would store a number with other digits or as a string. */
export function checkExact(value: unknown, inexact?: Set<unknown>): void {
  if (inexact?.has(value)) throw inexactError();
  if (!Array.isArray(value) && value?.constructor !== Object) return;
  const own = (value as Container)[INEXACT];
  const below = own ? new Set([...(inexact ?? []), ...own]) : inexact;
  for (const item of Object.values(value as Container)) checkExact(item, below);
}

/** Returns the inexact values in `value`, for which `blanked` has null, and lists them in their containers. */
function markInexact(value: unknown, blanked: unknown): unknown[] {
  if (value === blanked) return [];
  if (blanked === null) return [value];
  const inexact = Object.entries(value as Container).flatMap(([name, item]) =>
    markInexact(item, (blanked as Container)[name]),
  );
  if (inexact.length > 0) (value as Container)[INEXACT] = inexact;
  return inexact;
}

function inexactError(): KalamError {
  return new KalamError({
    code: "INVALID_PARAMETER",
    message:
      "a changed JSON value has a number that JavaScript cannot represent",
    hint: "change the value in SQL, for example with `jsonb_set`",
  });
}

function hasInexactNumber(json: string | null): boolean {
  return !!json && replaceNumbers(json, (n) => (isExact(n) ? n : "")) !== json;
}

/** Returns whether parsing and serializing a JSON number keeps its value. */
function isExact(text: string): boolean {
  const number = Number(text);
  const digits = (one: string) =>
    one.replace(/e.*|[-.]/gi, "").replace(/^0+|0+$/g, "");
  return /^-?\d+$/.test(text)
    ? Number.isSafeInteger(number)
    : digits(text) === digits(String(number));
}
