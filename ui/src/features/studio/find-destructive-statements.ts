// Finds the statements that need confirmation in SQL Studio. This only prevents accidents: the server enforces
// permissions.
import type { KalamClient } from "kalam-link";
import { tokensOf } from "~/lib/sql-tokens";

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

/** Returns the warning for the first destructive write in parentheses. */
function warningInsideWith(tokens: string[]): string | undefined {
  for (const [index, token] of tokens.entries()) {
    if (tokens[index - 1] !== "(" || !/^(DELETE|UPDATE)$/.test(token)) continue;
    const warning = warningFor(tokens.slice(index));
    if (warning) return warning;
  }
  return undefined;
}

function warningFor(tokens: string[]): string | undefined {
  const words = topLevel(tokens);
  // Skip an EXECUTE AS USER or WITH prefix to find the main statement.
  if (words[0] === "EXECUTE" || words[0] === "WITH") {
    const inside = words[0] === "WITH" && warningInsideWith(tokens);
    if (inside) return inside;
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
