// Extracts code blocks from the documentation and runs them.
import * as crypto from "node:crypto";
import { readFileSync } from "node:fs";
import * as http from "node:http";
import { join } from "node:path";
import * as streamConsumers from "node:stream/consumers";
import * as tanstackDb from "@tanstack/db";
import * as standardWebhooks from "standardwebhooks";
import ts from "typescript";
import * as link from "../../dist/node.js";
import * as stores from "../../dist/store.js";
import * as collections from "../../dist/tanstack-db.js";
import type { TestServer } from "./server.js";

const modules: Record<string, unknown> = {
  "kalam-link": link,
  "kalam-link/store": stores,
  "kalam-link/tanstack-db": collections,
  "@tanstack/db": tanstackDb,
  "node:crypto": crypto,
  "node:http": http,
  "node:stream/consumers": streamConsumers,
  standardwebhooks: standardWebhooks,
};

const AsyncFunction = (async () => {}).constructor as new (
  ...parts: string[]
) => (...values: unknown[]) => Promise<void>;

/**
 * Returns a page's code blocks in `language`, except those that show an error. `path` is relative to the repository
 * root.
 */
export function blocksOf(path: string, language: string): string[] {
  const text = readFileSync(
    join(import.meta.dirname, "../../..", path),
    "utf8",
  );
  const block = new RegExp(`^\`\`\`${language}( first)?\n(.*?)^\`\`\`$`, "gms");
  return [...text.matchAll(block)].map(([, , code]) => code ?? "");
}

/** Runs TypeScript against the server, with these variables, and returns what it printed. */
export async function runProgram(
  code: string,
  server: TestServer,
  given: Record<string, unknown> = {},
): Promise<unknown[][]> {
  const adapted = code
    .replaceAll("http://localhost:8080", server.url)
    .replace("the password that the server showed", server.password)
    .replaceAll(/import \{(.*?)\} from (".*?");/g, "const {$1} = modules[$2];");
  const { outputText } = ts.transpileModule(adapted, {
    compilerOptions: {
      target: ts.ScriptTarget.ES2022,
      module: ts.ModuleKind.ESNext,
    },
  });
  const printed: unknown[][] = [];
  const console = { log: (...words: unknown[]) => printed.push(words) };
  const variables = { modules, ...given, console };
  // Wrap the code in a block so that it can shadow the injected variables.
  const body = `{ ${outputText} }`;
  await new AsyncFunction(...Object.keys(variables), body)(
    ...Object.values(variables),
  );
  return printed;
}
