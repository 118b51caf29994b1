// The types from `kalam gen ts` make tsc reject wrong writes.
// @tier slow
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import ts from "typescript";
import { expect, onTestFinished, test } from "vitest";
import { TestServer } from "../support/server.js";

const dist = join(import.meta.dirname, "../../dist");

const APP = `
import { createClient, type KalamClient, type LiveOptions } from "kalam-link";
import { createOfflineClient } from "kalam-link/offline";
import { type Database, keys } from "./schema";

const client = createClient<Database>({ url: "" });
const untyped: KalamClient = client;
const [row] = await client.insert("app.tasks", { list: "home", title: "Paint", due: new Date("2026-01-31") });
const read: [string, string] = [row!.id, row!.created_at];
await client.update("tasks", { list: "home", id: 1n }, { due: null });
await client.transaction((tx) => tx.delete("app.tasks", { list: "home" }));
await untyped.insert<{ id: number }>("anything", { at: "all" }).then(([one]) => one?.id);
const live = <T>(options: LiveOptions) => untyped.live<T>("SELECT 1", [], options);
const { outbox } = await createOfflineClient<Database>({ url: "", name: "app", user: "ann", keys });
await outbox.insert("app.tasks", { list: "home", id: 1, title: "Paint" });
const [{ total }] = await client.call("app.total", { of_list: "home" });
const [task] = await client.call("tasks", [1]);
const results: (string | null | undefined)[] = [total, task?.title];
await client.call("reset");
await outbox.call("total", ["home", 1]);
await untyped.call<{ n: number }>("anything").then(([one]) => one?.n);

await client.call("app.totl", ["home"]); // wrong
await client.call("total"); // wrong
await client.call("total", { of_list: 1 }); // wrong
await client.call("total", { of_list: "home", mroe: 1 }); // wrong
await client.call("reset", { all: true }); // wrong
await client.call("touch"); // wrong
await outbox.call("tasks", ["1"]); // wrong
task?.titel; // wrong
await client.insert("app.task", { list: "home", title: "Paint" }); // wrong
await client.insert("app.tasks", { list: "home", title: "Paint", titel: "" }); // wrong
await client.insert("app.tasks", { list: "home", title: 1 }); // wrong
await client.insert("app.tasks", { list: "home" }); // wrong
await client.insert("app.titles", { title: "Paint" }); // wrong
await client.update("app.tasks", { list: "home" }, { title: null }); // wrong
await client.delete("app.tasks", { lsit: "home" }); // wrong
await client.transaction((tx) => tx.delete("app.task", { list: "home" })); // wrong
await outbox.insert("app.tasks", { list: "home", title: "Paint" }); // wrong
await outbox.delete("app.tasks", { list: "home" }); // wrong
`;

test("tsc rejects a wrong table, column or type, and a missing field", async () => {
  const server = await TestServer.start();
  onTestFinished(() => server.dispose());
  const directory = mkdtempSync(join(tmpdir(), "kalam-types-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  server.shell(
    "-c",
    `CREATE NAMESPACE app; CREATE TABLE app.tasks (list TEXT, id BIGSERIAL, title TEXT NOT NULL UNIQUE, due DATE,
    created_at TIMESTAMP NOT NULL DEFAULT NOW(), PRIMARY KEY (list, id)); CREATE VIEW app.titles AS SELECT title FROM app.tasks;
    CREATE FUNCTION app.total(of_list TEXT, more NUMERIC DEFAULT 0) RETURNS BIGINT LANGUAGE sql AS 'SELECT count(*) FROM tasks';
    CREATE FUNCTION app.tasks(INT) RETURNS SETOF app.tasks LANGUAGE sql AS 'SELECT * FROM tasks';
    CREATE FUNCTION app.touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE PROCEDURE app.reset() LANGUAGE sql AS 'DELETE FROM tasks'`,
  );
  const options =
    "--namespace app --timestamps string --bigint string --out".split(" ");
  server.shell("gen", "ts", ...options, join(directory, "schema.ts"));
  writeFileSync(join(directory, "app.ts"), APP);
  const program = ts.createProgram([join(directory, "app.ts")], {
    strict: true,
    skipLibCheck: true,
    types: [],
    target: ts.ScriptTarget.ES2022,
    module: ts.ModuleKind.Preserve,
    paths: {
      "kalam-link": [join(dist, "browser.d.ts")],
      "kalam-link/offline": [join(dist, "offline.d.ts")],
    },
  });
  const rejected = ts
    .getPreEmitDiagnostics(program)
    .map(
      ({ file, start = 0 }) =>
        file?.text.split("\n")[file.getLineAndCharacterOfPosition(start).line],
    );
  expect(rejected).toEqual(
    APP.split("\n").filter((line) => line.endsWith("// wrong")),
  );
});
