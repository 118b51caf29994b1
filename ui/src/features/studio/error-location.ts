// Maps a server error to a location in the editor.
import type { KalamError } from "kalam-link";

export interface Range {
  from: number;
  to: number;
}

/** The SQL to run, and its offset in the editor. */
export interface Excerpt {
  sql: string;
  from: number;
}

/** The SQL that is sent to the server for an excerpt. */
export interface Script {
  sql: string;
  /** The excerpt's statements within `sql`. `shift` is the length of the text that was inserted before each. */
  statements: (Range & { shift: number })[];
}

/** The text range of an error, and the line and column where it starts. */
export interface ErrorLocation extends Range {
  line: number;
  column: number;
}

/**
 * Finds an error's range. It uses the error's position if there is one, then the name that the error is about,
 * and otherwise the whole failed statement.
 */
function rangeIn(
  sql: string,
  statements: Range[],
  error: KalamError,
): Range | undefined {
  if (error.position) {
    const { line, column } = error.position;
    const lines = sql.split("\n", line);
    const before = [...(lines.pop() ?? "")].slice(0, column - 1).join("");
    const from = Math.min(
      [...lines, before].join("\n").length,
      sql.trimEnd().length - 1,
    );
    return { from, to: from + (/^\w+/.exec(sql.slice(from))?.[0].length ?? 1) };
  }
  const statement = statements[(error.statement ?? 1) - 1];
  const name = error.subject?.match(/^(?:\w+\.)?(\w+)$/)?.[1];
  if (!statement || !name) return statement;
  const at = sql
    .slice(statement.from, statement.to)
    .search(new RegExp(`\\b${name}\\b`, "i"));
  return at < 0
    ? statement
    : { from: statement.from + at, to: statement.from + at + name.length };
}

export function locateError(
  document: string,
  sent: Excerpt,
  { sql, statements }: Script,
  error: KalamError,
): ErrorLocation | undefined {
  const range = rangeIn(sql, statements, error);
  if (!range) return undefined;
  const statement = statements.findLast(({ from }) => from <= range.from);
  // An error in the inserted text, such as an invalid user name, has no place in the editor.
  if (!statement && sql !== sent.sql) return undefined;
  const offset = sent.from - (statement?.shift ?? 0);
  const last = sent.from + sent.sql.trimEnd().length - 1;
  const from = Math.max(0, Math.min(offset + range.from, last));
  const lines = document.slice(0, from).split("\n");
  return {
    from,
    to: Math.max(from + 1, Math.min(offset + range.to, last + 1)),
    line: lines.length,
    column: [...(lines.at(-1) ?? "")].length + 1,
  };
}
