// Runs the code of each use case on its template's schema, and compares the output with the code's comments.
// @tier slow
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  afterAll,
  beforeAll,
  describe,
  expect,
  onTestFinished,
  test,
} from "vitest";
import * as Y from "yjs";
import * as accounts from "../../dist/accounts.js";
import * as link from "../../dist/node.js";
import * as provider from "../../dist/yjs.js";
import { TestCluster } from "../support/cluster.js";
import { blocksOf, runProgram } from "../support/doc-examples.js";
import { TestServer, until } from "../support/server.js";

const TEMPLATES = {
  chat: "chat",
  "collaborative-editing": "editor",
  sensors: "sensors",
  compliance: "notes",
  saas: "notes",
};

const pathOf = (page: string) =>
  page === "chat"
    ? "docs/guides/row-level-security.md"
    : `docs/use-cases/${page}.md`;
/** The chat's guide has another schema than its template, so the template's code is kept here. */
const codeOf = (page: string) =>
  page === "chat" ? "link-ts/test/e2e/chat-use-case.md" : pathOf(page);
const migrationsOf = (template: string) =>
  join(import.meta.dirname, "../../../cli/templates", template, "migrations");

test.each(Object.entries(TEMPLATES))(
  "the page %s quotes the template %s",
  (page, template) => {
    expect(blocksOf(pathOf(page), "bash")[0]).toContain(`init ${template} `);
    const directory = migrationsOf(template);
    const schema = readdirSync(directory).map((name) =>
      readFileSync(join(directory, name), "utf8"),
    );
    for (const excerpt of blocksOf(pathOf(page), "pgsql"))
      expect(schema.join()).toContain(excerpt);
  },
);

/** Waits for the next mail, and returns its link. */
async function takeLink(mailbox: string): Promise<string> {
  const find = () =>
    readdirSync(mailbox).find((name) => name.endsWith(".json"));
  await until(() => find() !== undefined, "a mail");
  const path = join(mailbox, find() as string);
  const mail = JSON.parse(readFileSync(path, "utf8"));
  rmSync(path);
  return mail.link;
}

describe.each(["one node", "a split cluster"])("on %s", (deployment) => {
  let mailbox: string;
  let nodes: [TestServer, ...TestServer[]];

  beforeAll(async () => {
    mailbox = mkdtempSync(join(tmpdir(), "kalam-mail-"));
    const settings = {
      KALAMDB_ACCOUNTS_SELF_SERVICE: "true",
      KALAMDB_ACCOUNTS_SIGN_UP: "true",
      KALAMDB_ACCOUNTS_ON_SIGN_IN: "chat_app.sign_in",
      KALAMDB_ACCOUNTS_LINK_URL: "http://127.0.0.1:5173/",
      KALAMDB_MAIL_DIRECTORY: mailbox,
    };
    nodes =
      deployment === "one node"
        ? [new TestServer(settings)]
        : new TestCluster({ ...settings, KALAMDB_CLUSTER_INITIAL_GROUPS: "2" })
            .nodes;
    await Promise.all(nodes.map((node) => node.start()));
    for (const template of new Set(Object.values(TEMPLATES)))
      nodes[0].shell(
        "migrate",
        "up",
        "--dir",
        migrationsOf(template),
        "--project",
        template,
      );
  }, 300_000);

  afterAll(async () => {
    await Promise.all(nodes.map((node) => node.dispose()));
    rmSync(mailbox, { recursive: true });
  });

  /** Modules that answer the code's questions, close its clients, and search the files of every node. */
  const modules = {
    yjs: Y,
    "kalam-link/yjs": provider,
    "kalam-link/accounts": accounts,
    "kalam-link": {
      ...link,
      createClient(options: link.ClientOptions) {
        const client = link.createClient(options);
        onTestFinished(() => client.disconnect());
        return client;
      },
    },
    "node:readline/promises": {
      createInterface: () => ({
        question: async (text: string) =>
          text.startsWith("Link") ? takeLink(mailbox) : nodes[0].password,
        close() {},
      }),
    },
    "node:fs": { readFileSync: () => "data" },
    "node:child_process": {
      spawnSync(program: string, args: string[]) {
        const directories = nodes.map(({ folder }) => join(folder, "data"));
        // The Raft log would keep a purged user's values for a day.
        const purges =
          "SELECT status FROM system.jobs WHERE job_type = 'user_purge'";
        if (
          nodes.length > 1 &&
          nodes.some((node) => node.shell("-c", purges).includes("completed"))
        )
          nodes[0].shell("-c", "CLUSTER SNAPSHOT");
        return spawnSync(program, [...args.slice(0, -1), ...directories]);
      },
    },
  };

  test.each(Object.keys(TEMPLATES))(
    "%s works for two users, and an outsider sees nothing",
    async (page) => {
      for (const sql of blocksOf(codeOf(page), "sql"))
        nodes[0].shell("-c", sql);
      const program = ["setup", page]
        .flatMap((name) => blocksOf(codeOf(name), "js"))
        .join("\n")
        .replaceAll("@example.com", `@${page}.example.com`);
      const expected = [...program.matchAll(/console\.log\(.*\); \/\/ (.*)/g)];
      expect(expected.length).toBeGreaterThan(0);
      const printed = await runProgram(program, nodes.at(-1) as TestServer, {
        modules,
      });
      expect(printed.map(([value]) => String(value))).toEqual(
        expected.map(([, text]) => text),
      );
    },
  );
});
