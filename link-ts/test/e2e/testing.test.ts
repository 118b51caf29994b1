// Tests `kalam-link/testing`, and runs the test of each template. The packaging tests add Jest and jsdom.
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, dirname, join } from "node:path";
import { beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import { AccountSession } from "../../dist/accounts.js";
import { startServer } from "../../dist/testing.js";
import { blocksOf } from "../support/doc-examples.js";
import { binary, until } from "../support/server.js";

const binaryDirectory = dirname(binary);
const TEMPLATES = join(import.meta.dirname, "../../../cli/templates");

function temporaryDirectory(files: Record<string, string> = {}): string {
  const directory = mkdtempSync(join(tmpdir(), "kalam-link-testing-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  for (const [name, text] of Object.entries(files))
    writeFileSync(join(directory, name), text);
  return directory;
}

function setVariable(name: string, value: string): void {
  vi.stubEnv(name, value);
  onTestFinished(() => void vi.unstubAllEnvs());
}

test("clients sign in to new and existing accounts, and stop removes everything", async () => {
  setVariable("KALAMDB_DURABILITY", "a value that the server rejects");
  setVariable("KALAMDB_WEBSOCKET_SUBSCRIPTIONS_MAX", "another one");
  setVariable("KALAM_TOKEN", "a token that the server rejects");
  const migrations = temporaryDirectory({
    "0001_users.sql": `-- kalam:no-transaction
      CREATE USER mailer WITH INTERNAL ROLE service;
      -- kalam:no-transaction
      CREATE USER ann WITH PASSWORD 'Secret-123!';`,
  });
  const server = await startServer({ binaryDirectory, migrations });
  onTestFinished(server.stop);
  const names = ["mailer", "ann", "ada", "ada"];
  const clients = await Promise.all(
    names.map((name) => server.clientFor(name)),
  );
  clients.push(await server.clientFor("worker", { role: "service" }));
  for (const client of clients) await client.connect();
  const eve = await server.clientFor("eve", { email: "o'eve@example.com" });
  expect(await eve.queryOne("SELECT auth.email() AS email")).toEqual({
    email: "o'eve@example.com",
  });
  const root = await server.clientFor("root");
  const users = await root.query(
    "SELECT username || ' ' || role AS text FROM system.users ORDER BY 1",
  );
  expect(users.rows().map(({ text }) => text)).toEqual(
    expect.arrayContaining(["ada user", "mailer service", "worker service"]),
  );

  await server[Symbol.asyncDispose]();
  expect(clients.filter((client) => client.isConnected())).toEqual([]);
  expect(existsSync(dirname(server.mailDirectory))).toBe(false);
});

test("the configuration and the settings apply, and mail goes to files", async () => {
  const directory = temporaryDirectory({
    "server.toml": "[accounts]\nself_service = true\n",
  });
  const server = await startServer({
    binaryDirectory,
    config: join(directory, "server.toml"),
    env: { KALAMDB_ACCOUNTS_SIGN_UP: "true" },
  });
  onTestFinished(server.stop);
  const { url, mailDirectory } = server;
  await new AccountSession({ url }).signUp("ada@example.com");
  await until(
    () => existsSync(mailDirectory) && readdirSync(mailDirectory).length > 0,
    "the mail",
  );
});

test("a test server stays out of the configured backups and cluster", async () => {
  const directory = temporaryDirectory({
    "server.toml": `[backup]\ndirectory = "${temporaryDirectory()}"\ncontinuous = true\n[cluster]\npeers = ["127.0.0.1:1"]\n`,
  });
  const config = join(directory, "server.toml");
  const server = await startServer({ binaryDirectory, config });
  onTestFinished(server.stop);
  const root = await server.clientFor("root");
  const settings = await root.query(
    "SELECT value FROM system.settings WHERE name IN ('backup.continuous', 'backup.directory', 'cluster.peers') ORDER BY name",
  );
  expect(settings.rows()).toEqual([
    { value: "false" },
    { value: '""' },
    { value: "[]" },
  ]);
});

test("the seed file runs after the migrations", async () => {
  const migrations = temporaryDirectory({
    "0001_tags.sql": "CREATE SHARED TABLE tags (name TEXT PRIMARY KEY);",
  });
  const seeds = temporaryDirectory({
    "seed.sql": "INSERT INTO tags VALUES ('news');",
  });
  const seed = join(seeds, "seed.sql");
  const server = await startServer({ binaryDirectory, migrations, seed });
  onTestFinished(server.stop);
  const root = await server.clientFor("root");
  expect(await root.queryOne("SELECT name FROM tags")).toEqual({
    name: "news",
  });
  await expect(startServer({ binaryDirectory, seed })).rejects.toThrow(
    /seed\.sql.*tags/s,
  );
});

test("a failed start explains its cause, and leaves no directory", async () => {
  const migrations = temporaryDirectory({
    "0001_bad.sql": "DELETE FROM nothing;",
  });
  const empty = temporaryDirectory();
  setVariable("TMPDIR", empty);
  await expect(startServer({ binaryDirectory: empty })).rejects.toMatchObject({
    code: "UNSUPPORTED",
    hint: expect.stringContaining("install KalamDB"),
  });
  await expect(
    startServer({ binaryDirectory, env: { KALAMDB_DURABILITY: "never" } }),
  ).rejects.toThrow(/`kalamdb-server` failed.*durability/is);
  await expect(startServer({ binaryDirectory, migrations })).rejects.toThrow(
    /0001_bad.*nothing/s,
  );
  expect(readdirSync(empty)).toEqual([]);
});

// Importing a template's test saves starting another Vitest for it.
describe.each(["assistant", "chat", "editor", "notes", "sensors"])(
  "the %s template",
  async (template) => {
    const example = join(TEMPLATES, template);
    beforeAll(() => {
      const before = process.cwd();
      process.chdir(example);
      vi.stubEnv("PATH", binaryDirectory + delimiter + process.env.PATH);
      return () => {
        vi.unstubAllEnvs();
        process.chdir(before);
      };
    });
    await import(join(example, "test/schema.test.ts"));
  },
);

test("the guide quotes the test of the notes template", () => {
  const [quoted] = blocksOf("docs/sdk/testing.md", "ts");
  expect(
    readFileSync(join(TEMPLATES, "notes/test/schema.test.ts"), "utf8"),
  ).toContain(quoted);
});
