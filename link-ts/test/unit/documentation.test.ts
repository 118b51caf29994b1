// Checks that every export has an example that compiles, and that the API reference is current and complete.
// @tier slow
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import ts from "typescript";
import { expect, test } from "vitest";
import { renderReference } from "../support/api-reference.js";

const directory = join(import.meta.dirname, "../..");
const entries = [
  "src/entry/browser.ts",
  "src/entry/node.ts",
  "src/entry/workerd.ts",
  "src/react.tsx",
  "src/tanstack-db.ts",
  "src/entry/offline.ts",
  "src/yjs.ts",
  "src/accounts.ts",
  "src/ai.ts",
  "src/store.ts",
  "src/vue.ts",
  "src/testing.ts",
  "src/agent.ts",
].map((name) => join(directory, name));

const { options } = ts.parseJsonConfigFileContent(
  ts.readConfigFile(join(directory, "tsconfig.doc.json"), (name) =>
    readFileSync(name, "utf8"),
  ).config,
  ts.sys,
  directory,
);

interface Example {
  name: string;
  code: string;
  entry: string;
}

/** Collects the examples of all exports. Exports without an example are listed in `missing`. */
function collect(): { examples: Example[]; missing: string[] } {
  const program = ts.createProgram(entries, options);
  const checker = program.getTypeChecker();
  const examples: Example[] = [];
  const missing: string[] = [];
  for (const entry of entries) {
    const module = checker.getSymbolAtLocation(
      program.getSourceFile(entry) as ts.Node,
    ) as ts.Symbol;
    for (const exported of checker.getExportsOfModule(module)) {
      const isAlias = exported.flags & ts.SymbolFlags.Alias;
      const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported;
      const tags = symbol
        .getJsDocTags()
        .filter(({ name }) => name === "example");
      if (tags.length === 0) missing.push(symbol.name);
      for (const { text } of tags) {
        const code = ts.displayPartsToString(text);
        const [, block = ""] = /```tsx?\n(.*)```/s.exec(code) ?? [];
        examples.push({ name: symbol.name, code: block, entry });
      }
    }
  }
  return { examples, missing };
}

/** Builds one module that contains each example in its own function. */
function moduleOf(examples: Example[]): string {
  const prelude = `
    import { useState, type ReactNode } from "react";
    import { createCollection } from "@tanstack/db";
    import * as link from "./src/entry/browser.js";
    import { Auth, createClient, BrowserSession, KalamError, PermanentError, RetryError } from "./src/entry/browser.js";
    import type { ${names(entries[0] as string).join(", ")} } from "./src/entry/browser.js";
    import { KalamProvider, useKalam, useLiveQuery, useQuery, type LiveQueryState, type QueryState, useLiveList, type LiveListOptions, type LiveListState, type LiveQueryOptions, useSyncedChat, type StoredChat, type UnsentMessage } from "./src/react.js";
    import { liveList, liveStore, type LiveListPages, type LiveStoreOptions, type Store } from "./src/store.js";
    import { startServer, type TestClientOptions, type TestServer, type TestServerOptions } from "./src/testing.js";
    import { createApp } from "vue";
    import * as composables from "./src/vue.js";
    import { kalamPlugin, type LiveListRefs, type LiveQueryRefs } from "./src/vue.js";
    import { kalamCollectionOptions, type KalamCollectionConfig, type RowKey } from "./src/tanstack-db.js";
    import { createOfflineClient, isPending, sqliteStorage } from "./src/entry/offline.js";
    import type { ${names(entries[5] as string).join(", ")} } from "./src/entry/offline.js";
    import { YjsProvider, type YjsOptions } from "./src/yjs.js";
    import { AccountSession, parseLink, type AccountLink, type AccountOptions, type AccountUser } from "./src/accounts.js";
    import { answerChats, answerRequest, loadMessages, type RouteOptions, chatKeys, DeclinedError, KalamChatTransport, type AnswerOptions, type AttemptOptions, type ChatHandler, type ChatRequest, type ChatTransportOptions, type MessageRow } from "./src/ai.js";
    import { startRun, undoRun, type Run, type RunOptions, type SqlTool, type SqlToolResult, type UndoResult } from "./src/agent.js";
    import { useChat } from "@ai-sdk/react";
    import { convertToModelMessages, streamText } from "ai";
    import * as Y from "yjs";
    declare const model: string;
    declare const transport: KalamChatTransport;
    interface Message { id: bigint; room: string; body: string }
    interface Room { name: string }
    declare const client: link.KalamClient;
    declare const url: string;
    declare const room: string;
    declare function freshToken(): Promise<string>;
    declare function render(rows: readonly Message[]): void;
    declare function openDatabaseAsync(name: string): Promise<SqliteDatabase>;
    declare function Chat(): ReactNode;`;
  const functions = examples.map(({ name, code, entry }, index) => {
    const body = code
      .split("\n")
      .filter((line) => !line.startsWith("import "))
      .join("\n")
      // This example is the return value of a component.
      .replace(/^<KalamProvider/m, "void <KalamProvider");
    // Vue's composables have the names of React's hooks.
    const scope = entry.endsWith("vue.ts")
      ? "const { useKalam, useLiveList, useLiveQuery } = composables;"
      : "";
    return `async function ${name}_${index}() {${scope}\n${body}\n}`;
  });
  return [prelude, ...functions].join("\n");
}

/** Returns the names of the exported types, which the examples refer to. */
function names(entry: string): string[] {
  const program = ts.createProgram([entry], options);
  const checker = program.getTypeChecker();
  const module = checker.getSymbolAtLocation(
    program.getSourceFile(entry) as ts.Node,
  ) as ts.Symbol;
  const values = [
    "Auth",
    "BrowserSession",
    "createClient",
    "KalamError",
    "PermanentError",
    "RetryError",
    "createOfflineClient",
    "isPending",
    "sqliteStorage",
  ];
  return checker
    .getExportsOfModule(module)
    .map(({ name }) => name)
    .filter((name) => !values.includes(name));
}

const { examples, missing } = collect();

test("every export has an example", () => {
  expect(missing).toEqual([]);
  expect(examples.length).toBeGreaterThan(30);
});

test("examples compile", () => {
  const name = join(directory, "examples.tsx");
  const text = moduleOf(examples);
  const host = ts.createCompilerHost(options);
  const { getSourceFile, fileExists } = host;
  host.fileExists = (path) => path === name || fileExists(path);
  host.getSourceFile = (path, ...rest) =>
    path === name
      ? ts.createSourceFile(path, text, ts.ScriptTarget.ES2022)
      : getSourceFile(path, ...rest);
  const program = ts.createProgram(
    [name, join(directory, "src/virtual.d.ts")],
    options,
    host,
  );
  const file = program.getSourceFile(name);
  const errors = [
    ...program.getSyntacticDiagnostics(file),
    ...program.getSemanticDiagnostics(file),
  ].map(({ messageText, start = 0 }) => {
    const line = text.slice(0, start).split("\n").length;
    const message = ts.flattenDiagnosticMessageText(messageText, "\n");
    return `${text.split("\n")[line - 1]}: ${message}`;
  });
  expect(errors).toEqual([]);
});

test("the API reference is current, and lists every export and every public class member", () => {
  const path = join(directory, "../docs/sdk/javascript-api.md");
  const program = ts.createProgram(entries, options);
  const page = renderReference(program, {
    "kalam-link": join(directory, "src/entry/browser.ts"),
    "kalam-link/store": join(directory, "src/store.ts"),
    "kalam-link/react": join(directory, "src/react.tsx"),
    "kalam-link/vue": join(directory, "src/vue.ts"),
    "kalam-link/accounts": join(directory, "src/accounts.ts"),
    "kalam-link/ai": join(directory, "src/ai.ts"),
    "kalam-link/agent": join(directory, "src/agent.ts"),
    "kalam-link/offline": join(directory, "src/entry/offline.ts"),
    "kalam-link/tanstack-db": join(directory, "src/tanstack-db.ts"),
    "kalam-link/testing": join(directory, "src/testing.ts"),
    "kalam-link/yjs": join(directory, "src/yjs.ts"),
  });
  if (process.env.KALAMDB_UPDATE_REFERENCE) writeFileSync(path, page);
  expect(
    readFileSync(path, "utf8"),
    "run with KALAMDB_UPDATE_REFERENCE=1",
  ).toBe(page);

  const checker = program.getTypeChecker();
  const exported = entries
    .map((entry) => program.getSourceFile(entry) as ts.Node)
    .flatMap((file) =>
      checker.getExportsOfModule(
        checker.getSymbolAtLocation(file) as ts.Symbol,
      ),
    )
    .map((symbol) =>
      symbol.flags & ts.SymbolFlags.Alias
        ? checker.getAliasedSymbol(symbol)
        : symbol,
    );
  const members = exported
    .flatMap(({ declarations = [] }) =>
      declarations.filter(ts.isClassDeclaration),
    )
    .flatMap((declaration) => [...declaration.members])
    .filter(
      (member) =>
        !ts
          .getJSDocTags(member)
          .some(({ tagName }) => ["internal", "hidden"].includes(tagName.text)),
    )
    .flatMap(({ name }) => (name && ts.isIdentifier(name) ? name.text : []));
  expect(members).toContain("streamInto");
  // A name counts only at the start of a code span, so that a word in a sentence does not satisfy the check.
  const undocumented = [...exported.map(({ name }) => name), ...members].filter(
    (name) => !new RegExp(`\`(new )?${name}[\`(<?:]`).test(page),
  );
  expect(undocumented).toEqual([]);
});
