// Runs each guide's SQL, then its TypeScript as one program, and compares the output with the code's comments.
// @tier slow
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
