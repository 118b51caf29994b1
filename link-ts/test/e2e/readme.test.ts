// Runs the code blocks of README.md and then of docs/sdk/javascript.md.
import { afterAll, beforeAll, expect, test } from "vitest";
import * as link from "../../dist/node.js";
import { blocksOf, runProgram } from "../support/doc-examples.js";
import { TestServer } from "../support/server.js";

const blocks = ["link-ts/README.md", "docs/sdk/javascript.md"].flatMap((path) =>
  blocksOf(path, "ts"),
);

let server: TestServer;

beforeAll(async () => {
  server = await TestServer.start();
});

afterAll(() => server.dispose());

/** Runs a block with a client, and returns what it printed. */
async function run(code: string): Promise<unknown[][]> {
  const client = link.createClient({
    url: server.url,
    auth: link.Auth.basic(server.user, server.password),
  });
  const fetchToken = async () => "t";
  const printed = await runProgram(code, server, { client, fetchToken });
  await client.disconnect();
  return printed;
}

test("the first program prints the rows", async () => {
  expect(await run(blocks[0] ?? "")).toEqual([[["Mountains or the sea?"]]]);
});

test("every other block runs", async () => {
  expect(blocks.length).toBeGreaterThan(5);
  for (const block of blocks.slice(1)) {
    const printed = await run(block);
    if (block.includes("consume"))
      expect(printed).toEqual([["Which is nearer? The sea."]]);
    if (block.includes("mesages"))
      expect(printed).toEqual([
        ["TABLE_NOT_FOUND", expect.stringContaining("chat.messages")],
      ]);
  }
});

test("the programs of the first release's README run unchanged", async () => {
  await run('await client.query("DROP NAMESPACE IF EXISTS chat CASCADE")');
  const printed: unknown[][] = [];
  for (const block of blocksOf("link-ts/test/released/readme.txt", "ts"))
    printed.push(...(await run(block)));
  expect(printed[0]).toEqual([["Mountains or the sea?"]]);
  expect(printed).toContainEqual(["live", 1]);
  expect(printed.at(-1)).toEqual([
    expect.arrayContaining(["The sea!", "Mountains or the sea?"]),
  ]);
});
