// Finds the keywords of a statement without parsing it.
import { QUOTED_TEXT } from "~/lib/parameters";

/** Returns whether a statement that starts with WITH contains an INSERT, UPDATE or DELETE. */
export function writesAfterWith(sql: string): boolean {
  const tokens = tokensOf(sql);
  const isWrite = (token: string, index: number) =>
    /^(INSERT|UPDATE|DELETE)$/.test(token) &&
    /^[()]$/.test(tokens[index - 1] ?? "");
  return tokens[0] === "WITH" && tokens.some(isWrite);
}

/** Splits SQL into uppercase words and parentheses. Comments are dropped, and any quoted text becomes `'`. */
export function tokensOf(sql: string): string[] {
  const token = new RegExp(
    `${QUOTED_TEXT}|--[^\\n\\r]*|/\\*|(?<word>[\\p{L}_.][\\p{L}\\d_.$]*|[()])`,
    "gsu",
  );
  const tokens: string[] = [];
  for (let match = token.exec(sql); match; match = token.exec(sql)) {
    if (match[0] === "/*") token.lastIndex = commentEnd(sql, token.lastIndex);
    else if (!match[0].startsWith("--"))
      tokens.push(match.groups?.word?.toUpperCase() ?? "'");
  }
  return tokens;
}

/** Returns the offset after a block comment. Block comments nest, as in PostgreSQL. */
function commentEnd(sql: string, from: number): number {
  let depth = 1;
  for (const mark of sql.slice(from).matchAll(/\/\*|\*\//g)) {
    depth += mark[0] === "/*" ? 1 : -1;
    if (depth === 0) return from + mark.index + 2;
  }
  return sql.length;
}
