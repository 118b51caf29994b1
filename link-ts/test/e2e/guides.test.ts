// Runs each guide's SQL, then its TypeScript as one program, and compares the output with the code's comments.
// @tier slow
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { blocksOf, runProgram } from "../support/doc-examples.js";
import { TestServer } from "../support/server.js";

const guides = ["row-level-security", "agents", "webhooks"];

test.each(guides)("the guide to %s", async (name) => {
  const path = `docs/guides/${name}.md`;
  const server = await TestServer.start();
  onTestFinished(() => server.dispose());
  for (const sql of blocksOf(path, "sql")) server.shell("-c", sql);
  const program = blocksOf(path, "ts").join("\n");
  const expected = [...program.matchAll(/console\.log\(.*\); \/\/ (.*)/g)];
  expect(expected.length).toBeGreaterThan(0);
  const printed = await runProgram(program, server);
  expect(printed.map(String)).toEqual(expected.map(([, text]) => text));
});

test("the agent's SQL runs in a project from the assistant template", async () => {
  const server = await TestServer.start();
  onTestFinished(() => server.dispose());
  const migrations = join(
    import.meta.dirname,
    "../../../cli/templates/assistant/migrations",
  );
  for (const name of readdirSync(migrations).sort())
    server.shell("-f", join(migrations, name));
  // `kalam dev` creates this account for the template's worker.
  server.shell("-c", "CREATE USER assistant WITH INTERNAL ROLE service");
  for (const sql of blocksOf("docs/guides/agents.md", "sql"))
    server.shell("-c", sql);
  expect(server.shell("-c", "SHOW TOPICS")).toMatch(/reports\.new_tasks/);
});
