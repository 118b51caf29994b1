// Where in the editor an error of the server lies.

export interface Range {
  from: number;
  to: number;
}

/** What was sent, and where it begins in the editor. */
export interface Excerpt {
  sql: string;
  from: number;
}

export interface Mistake extends Range {
  line: number;
  column: number;
}

/** The server counts from the beginning of what was sent. */
export const POSITION = / at line (\d+), column (\d+)/;

/** At the position that the message gives, else at the name that it quotes, else the whole statement that failed. */
function rangeIn(
  sql: string,
  statements: Range[],
  message: string,
): Range | undefined {
  const [, line, column] = POSITION.exec(message) ?? [];
  if (line) {
    const lines = sql.split("\n", Number(line));
    const before = [...(lines.pop() ?? "")]
      .slice(0, Number(column) - 1)
      .join("");
    const from = Math.min(
      [...lines, before].join("\n").length,
      sql.trimEnd().length - 1,
    );
    return { from, to: from + (/^\w+/.exec(sql.slice(from))?.[0].length ?? 1) };
  }
  const statement =
    statements[Number(/^statement (\d+)/i.exec(message)?.[1] ?? 1) - 1];
  const name = /[`'](?:\w+\.)?(\w+)[`']/.exec(message)?.[1];
  if (!statement || !name) return statement;
  const at = sql
    .slice(statement.from, statement.to)
    .search(new RegExp(`\\b${name}\\b`, "i"));
  return at < 0
    ? statement
    : { from: statement.from + at, to: statement.from + at + name.length };
}

export function locate(
  document: string,
  sent: Excerpt,
  statements: Range[],
  message: string,
): Mistake | undefined {
  const range = rangeIn(sent.sql, statements, message);
  if (!range) return undefined;
  const from = Math.max(0, sent.from + range.from);
  const lines = document.slice(0, from).split("\n");
  return {
    from,
    to: Math.max(from + 1, sent.from + range.to),
    line: lines.length,
    column: [...(lines.at(-1) ?? "")].length + 1,
  };
}
