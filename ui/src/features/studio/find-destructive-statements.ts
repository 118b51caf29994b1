// Finds the statements that need confirmation in SQL Studio. This only prevents accidents: the server enforces
// permissions.
import type { KalamClient } from "kalam-link";
import { QUOTED_TEXT } from "~/lib/parameters";

export interface DestructiveStatement {
  sql: string;
  /** The statement's effect, as shown in the confirmation dialog. */
  warning: string;
}

const VERBS =
  /^(ALTER|CLEAR|CREATE|DELETE|DROP|INSERT|SELECT|STORAGE|TRUNCATE|UPDATE|WITH)$/;

export async function destructiveStatements(
  script: string,
  client: KalamClient,
): Promise<DestructiveStatement[]> {
  return (await client.splitStatements(script)).flatMap(({ from, to }) => {
    const sql = script.slice(from, to);
    const warning = warningFor(tokensOf(sql));
    return warning ? { sql, warning } : [];
  });
}

/** Splits SQL into uppercase words and parentheses. Comments are dropped, and any quoted text becomes `'`. */
function tokensOf(sql: string): string[] {
  const token = new RegExp(
    `${QUOTED_TEXT}|--[^\\n]*|/\\*|(?<word>[\\p{L}_.][\\p{L}\\d_.$]*|[()])`,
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

/** Returns the words outside parentheses, up to the end of the enclosing parentheses. */
function topLevel(tokens: string[]): string[] {
  const words: string[] = [];
  let depth = 0;
  for (const token of tokens) {
    if (token === "(") depth += 1;
    else if (token === ")") depth -= 1;
    else if (depth === 0) words.push(token);
    if (depth < 0) break;
  }
  return words;
}

function warningFor(tokens: string[]): string | undefined {
  const words = topLevel(tokens);
  // Skip an EXECUTE AS USER or WITH prefix to find the main statement.
  if (words[0] === "EXECUTE" || words[0] === "WITH") {
    const rest = words[0] === "WITH" ? words.slice(1) : tokens;
    const start = rest.findIndex((token) => VERBS.test(token));
    return start < 0 ? undefined : warningFor(rest.slice(start));
  }
  const text = words.join(" ");
  if (/^DROP\b|^ALTER\b.* DROP (?!DEFAULT( |$)|NOT NULL)/.test(text))
    return "DROP removes the object and any data in it.";
  if (/^(CLEAR TOPIC|STORAGE DISCARD) /.test(text))
    return `${words[0]} ${words[1]} deletes data permanently.`;
  if (words[0] === "TRUNCATE") return "TRUNCATE deletes every row.";
  if (words.includes("WHERE") || words.includes("LIMIT")) return undefined;
  if (words[0] === "DELETE") return "DELETE without WHERE deletes every row.";
  if (words[0] === "UPDATE") return "UPDATE without WHERE changes every row.";
  return undefined;
}
