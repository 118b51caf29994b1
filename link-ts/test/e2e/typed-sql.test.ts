// The file from `kalam gen ts --statements` makes tsc check SQL strings, their parameters and their rows.
// @tier slow
import {
  mkdirSync,
  mkdtempSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import ts from "typescript";
import { afterAll, beforeAll, expect, test } from "vitest";
import { TestServer } from "../support/server.js";

const SCHEMA = `CREATE NAMESPACE app;
  CREATE TABLE app.notes (id BIGINT PRIMARY KEY, title TEXT NOT NULL, body TEXT, stars INT NOT NULL);
  CREATE TABLE app.tags (note BIGINT PRIMARY KEY, name TEXT NOT NULL);
  CREATE TABLE app.events (id BIGINT PRIMARY KEY, day DATE NOT NULL, data JSON NOT NULL, times TIMESTAMP[] NOT NULL);
  CREATE FUNCTION app.noon() RETURNS TIME LANGUAGE sql AS $$ SELECT '12:00:00'::TIME $$;
  CREATE VIEW app.titles AS SELECT id, title FROM app.notes;
  CREATE STREAM TABLE app.online (room TEXT NOT NULL) WITH (TTL_SECONDS = 60)`;

const PRELUDE = `
import { createClient, type KalamClient, type LiveOptions, type LiveQuery, type QueryAnswer, type Row, type RowOf, type TransactionStatement } from "kalam-link";
import { createOfflineClient } from "kalam-link/offline";
import { useKalam, useLiveList, useLiveQuery, useQuery } from "kalam-link/react";
import { liveList, liveStore } from "kalam-link/store";
import * as vue from "kalam-link/vue";
import { ref } from "vue";

type Equal<A, B> = (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
/** Compiles only if the value has exactly this type, which rules out \`any\`. */
declare function has<Expected>(): <Actual>(value: Actual, ...differs: Equal<Actual, Expected> extends true ? [] : [never]) => void;
declare const computed: string;
declare const values: unknown[];
declare const title: string | undefined;
const client = createClient({ url: "" });
const COLUMNS = "id, body";
const BY_TITLE = \`SELECT \${COLUMNS} FROM notes WHERE title = $1\`;
const RATE = "UPDATE notes SET stars = $1 WHERE id = $2";
type Found = { id: bigint; body: string | null };`;

/** The calls whose types must not depend on the generated file. */
const UNCHECKED = `
has<Row[]>()((await client.query(computed, values)).rows());
has<Row | undefined>()(await client.queryOne(computed));
has<Row | undefined>()(await client.queryOne(computed as any));
has<{ n: 1 } | undefined>()(await client.queryOne<{ n: 1 }>(BY_TITLE, values));
has<readonly { n: 1 }[]>()(useLiveQuery<{ n: 1 }>(BY_TITLE).rows);
has<readonly { n: 1 }[]>()(useLiveList<{ n: 1 }>({ table: "app.notes", by: "n" }).rows);
has<readonly Found[]>()(useLiveQuery(computed, [], { initialRows: [] as Found[] }).rows);
has<readonly Row[]>()(vue.useLiveQuery(ref<string | null>(null), () => values).rows.value);
const inferred: LiveQuery<Found> = client.live(computed);
const wrapper = <T>(sql: string, options: LiveOptions<T>): LiveQuery<T> => client.live<T>(sql, values, options);
const forward = (...args: Parameters<KalamClient["query"]>): Promise<QueryAnswer> => client.query(...args);
await client.transaction([] as TransactionStatement[]);
await client.transaction([computed, [computed], [computed, values], ...values.map((one): TransactionStatement => [computed, [one]])]);
await client.transaction(values.map((one) => [computed, [one]]));
await client.subscribeWithSql(computed, () => {}, { params: values });
const untyped: KalamClient = useKalam();
await untyped.streamInto(computed, {}, computed, []);
untyped.presence(computed, { any: 1 });`;

const WITHOUT_MAP = `
has<Row | undefined>()(await client.queryOne(BY_TITLE));
has<KalamClient>()(client);
has<KalamClient>()(useKalam());
createClient({ url: "", bigint: "string", timestamps: "number", values: "decoded" });
const mock: Pick<KalamClient, "query"> = { query: async (sql: string, params?: readonly unknown[]) => ({}) as QueryAnswer };
const generic = <T, S extends string>(sql: S): Promise<T | undefined> => client.queryOne<T, S>(sql, values);
const older = createClient<{ "app.notes": { Row: {}; Insert: {}; Update: {}; Key: {} } }>({ url: "" });
older.presence("app.online", { room: "a" });
await older.streamInto(computed, { id: 1 }, computed, []);`;

/** A line's comment is a part of its error message. */
const WITH_MAP = `
const { outbox } = await createOfflineClient({ url: "", name: "app", user: "ann" });
has<Found[]>()((await client.query(BY_TITLE, ["a"])).rows());
has<Found | undefined>()(await client.as("ada").queryOne(BY_TITLE, [null]));
has<Found | undefined>()(await (await createOfflineClient({ url: "", name: "app", user: "ann" })).queryOne(BY_TITLE, ["a"]));
has<Found | undefined>()(await client.transaction((tx) => tx.queryOne(BY_TITLE, ["a"])));
has<readonly Found[]>()(client.live(BY_TITLE, ["a"], { optimistic: { table: "notes", map: (row) => (row.body ? row : undefined) } }).rows);
has<readonly Found[]>()(useLiveQuery(title ? BY_TITLE : null, [title]).rows);
has<readonly Found[]>()(useQuery(BY_TITLE, ["a"]).rows);
has<readonly Found[]>()(liveStore(client, BY_TITLE, ["a"]).get().rows);
has<readonly Found[]>()(vue.useLiveQuery(() => (title ? BY_TITLE : null), () => [title]).rows.value);
has<readonly Found[]>()(vue.useLiveQuery(BY_TITLE, ref<[string]>(["a"])).rows.value);
has<Found>()({} as RowOf<typeof BY_TITLE>);
has<{ n: bigint } | undefined>()(await client.queryOne("SELECT count(*) AS n FROM notes"));
await client.subscribeWithSql(BY_TITLE, (event) => event.type === "change" && has<Found[] | undefined>()(event.rows), { params: ["a"] });
await client.follow(BY_TITLE, ({ rows }) => has<Found[]>()(rows), { params: ["a"] });
await client.transaction(["DELETE FROM tags", [RATE, [5, 1n]]], { sync: true });
await client.transaction([1n, 2n].map((id) => [RATE, [5, id]]));
await outbox.transaction([[RATE, [5, 1n]]]);
has<string | undefined>()(useLiveList({ table: "app.notes", by: "id" }).rows[0]?.title);
has<string | undefined>()(liveList(client, { table: "notes", by: "id" }).get().rows[0]?.title);
has<string | undefined>()(vue.useLiveList(() => ({ table: "app.notes", by: "id" })).rows.value[0]?.title);
useLiveList({ table: "app.titles", by: "id" });
await client.streamInto("notes", { id: 1n }, "body", []);
client.presence("app.online", { room: "a" });

await client.query("SELECT titel FROM notes"); // Invalid SQL: column not found
await client.queryOne("SELECT id FROM nots"); // Invalid SQL: table
await client.query(RATE, ["five", 1n]); // 'string' is not assignable
await client.query(RATE, [5]); // Source has 1 element
await client.query(RATE, [5, 1n, 2]); // Source has 3 element
await client.as("ada").query(RATE); // Expected 2-3 arguments
(await client.query(BY_TITLE, ["a"])).rows()[0]?.title; // 'title' does not exist
(await client.queryOne(BY_TITLE, ["a"]))?.id.toFixed(); // 'toFixed' does not exist
(await client.queryOne(BY_TITLE, ["a"]))?.body.length; // possibly 'null'
(await client.queryOne("SELECT t.name FROM notes n LEFT JOIN tags t ON t.note = n.id"))?.name.length; // possibly 'null'
client.live("SELECT titel FROM notes").rows.map((row) => row.titel.length); // Invalid SQL: column not found
client.live(BY_TITLE, [1]); // 'number' is not assignable
client.live(BY_TITLE, ["a"]).onRows((rows) => rows[0]?.title); // 'title' does not exist
await client.subscribeWithSql(BY_TITLE, () => {}); // Expected 3 arguments
await client.follow(BY_TITLE, () => {}, { params: [1] }); // 'number' is not assignable
useLiveQuery(title ? "SELECT titel FROM notes" : null); // Invalid SQL: column not found
useLiveQuery(title ? BY_TITLE : "SELECT titel FROM notes", ["a"]); // Invalid SQL: column not found
useLiveQuery(BY_TITLE, [1]); // 'number' is not assignable
useLiveQuery(BY_TITLE, ["a"]).rows.map((row) => row.body.length); // possibly 'null'
useQuery(BY_TITLE); // Expected 2 arguments
vue.useLiveQuery("SELECT id FROM nots"); // Invalid SQL: table
vue.useLiveQuery(BY_TITLE, () => [1]); // 'number' is not assignable
liveStore(client, BY_TITLE, ["a"]).subscribe(({ rows }) => rows[0]?.title); // 'title' does not exist
await client.transaction(["DELETE FROM tags", ["SELECT titel FROM notes"]]); // Invalid SQL: column not found
await client.transaction([[RATE, ["five", 1n]]]); // 'string' is not assignable
await client.transaction([RATE]); // params
await client.transaction((tx) => tx.query(RATE, [5])); // Source has 1 element
await client.transaction(async (tx) => (await tx.queryOne(BY_TITLE, ["a"]))?.title); // 'title' does not exist
await outbox.transaction([[RATE, ["five", 1n]]]); // 'string' is not assignable
createClient({ url: "", bigint: "string" }); // '"string"' is not assignable
createClient({ url: "", timestamps: "number" }); // '"number"' is not assignable
await createOfflineClient({ url: "", name: "app", user: "ann", values: "decoded" }); // '"decoded"' is not assignable
await outbox.delete("app.nots", { id: 1n }); // "app.nots"
await useKalam().delete("app.nots", { id: 1n }); // "app.nots"
await vue.useKalam().delete("app.nots", { id: 1n }); // "app.nots"
useLiveList({ table: "app.notes", by: "titel" }); // "titel"
await client.streamInto("notes", { id: 1n }, "bdy", []); // "bdy"
client.presence("app.online", { rom: "a" }); // 'rom' does not exist`;

/** A project whose `package.json` has other formats. The command's flag takes precedence for `timestamps`. */
const FORMATS = { values: "decoded", bigint: "string", timestamps: "number" };
const DECODED = `${PRELUDE.replace('url: ""', 'url: "", values: "decoded", bigint: "string", timestamps: "string"')}
type Event = { id: string; day: string; data: object | string | number | boolean; times: (string | null)[] };
const [event] = (await client.query("SELECT * FROM events")).rows();
has<Event | undefined>()(event);
if (event) has<Event[]>()((await client.insert("events", event)).map((row) => ({ ...row })));
has<string | null>()((await client.call("noon"))[0].noon);
createClient({ url: "", bigint: "string", timestamps: "string" }); // 'values' is missing
createClient({ url: "", values: "decoded", timestamps: "string" }); // 'bigint' is missing
createClient({ url: "", values: "encoded", bigint: "string", timestamps: "string" }); // '"encoded"' is not assignable`;

const directory = mkdtempSync(join(tmpdir(), "kalam-typed-sql-"));
const programOf = (calls: string) =>
  `${PRELUDE}\nexport async function main() {${UNCHECKED}${calls}\n}`;
const APP = programOf(WITH_MAP);
let failure: unknown;

beforeAll(async () => {
  const server = await TestServer.start();
  try {
    server.shell("-c", SCHEMA);
    writeFileSync(join(directory, "app.ts"), APP);
    const files = ["--out", "schema.ts", "--statements", "statements.d.ts"];
    const command = ["gen", "ts", "--namespace", "app", ...files];
    // The other project's sources do not include a hidden directory.
    const decoded = join(directory, ".decoded");
    mkdirSync(decoded);
    writeFileSync(join(decoded, "app.ts"), DECODED);
    writeFileSync(
      join(decoded, "package.json"),
      JSON.stringify({ kalam: FORMATS }),
    );
    server.shellIn(decoded, ...command, "--timestamps", "string");
    server.shellIn(directory, ...command);
  } catch (error) {
    failure = error;
  } finally {
    await server.dispose();
  }
  symlinkSync(
    join(import.meta.dirname, "../../../node_modules"),
    join(directory, "node_modules"),
  );
});

afterAll(() => rmSync(directory, { recursive: true }));

/** Returns each line that has an error, with the message. */
function errorsOf(files: string[], options: ts.CompilerOptions) {
  const program = ts.createProgram(
    files.map((name) => join(directory, name)),
    {
      strict: true,
      noUncheckedIndexedAccess: true,
      skipLibCheck: true,
      types: [],
      target: ts.ScriptTarget.ES2022,
      ...options,
    },
  );
  return ts
    .getPreEmitDiagnostics(program)
    .map(({ file, start = 0, messageText }) => [
      file?.text.split("\n")[file.getLineAndCharacterOfPosition(start).line],
      ts.flattenDiagnosticMessageText(messageText, "\n"),
    ]);
}

/** Returns each line that has a comment, with a matcher for its message. */
function mistakesIn(source: string) {
  return source.split("\n").flatMap((line) => {
    const [, message] = line.split("; // ");
    return message ? [[line, expect.stringContaining(message)]] : [];
  });
}

test("the command reports each invalid statement with its file and line", () => {
  const expected = APP.split("\n").flatMap((line, index) =>
    line.includes("// Invalid SQL") ? `app.ts:${index + 1}` : [],
  );
  expect(String(failure).match(/app\.ts:\d+/g)).toEqual(expected);
});

const { NodeNext, Preserve } = ts.ModuleKind;

test.each([
  ["a bundler", "module", { module: Preserve }],
  ["workerd", "module", { module: Preserve, customConditions: ["workerd"] }],
  ["ES modules in Node", "module", { module: NodeNext }],
  ["CommonJS", "commonjs", { module: NodeNext }],
])("tsc finds every mistake with the types for %s", (_, type, options) => {
  writeFileSync(join(directory, "package.json"), JSON.stringify({ type }));
  expect(errorsOf(["app.ts", "statements.d.ts"], options)).toEqual(
    mistakesIn(APP),
  );
});

test("the formats in package.json decide the types, and every client must have them", () => {
  const files = [".decoded/app.ts", ".decoded/statements.d.ts"];
  expect(errorsOf(files, { module: Preserve })).toEqual(mistakesIn(DECODED));
});

test("without the generated file, nothing is checked", () => {
  writeFileSync(join(directory, "plain.ts"), programOf(WITHOUT_MAP));
  expect(errorsOf(["plain.ts"], { module: Preserve })).toEqual([]);
});
