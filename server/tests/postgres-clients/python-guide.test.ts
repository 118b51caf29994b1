// Runs the worker of the Python guide through a failing model, a redelivery and a server restart.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import { expect, test } from "vitest";
import { blocksOf } from "../../../link-ts/test/support/doc-examples.js";
import { until } from "../../../link-ts/test/support/server.js";
import { python, useListener } from "./listener.js";

const GUIDE = "docs/guides/python.md";

// The lease outlasts the test, so only NACK can redeliver the first question.
const FAIL_FIRST_CALL = `
import worker
model = worker.model
def fail(question):
    worker.model = model
    raise TimeoutError
worker.model = fail
worker.main()`;

const { server, url, connect, run } = useListener();

test("the worker replies exactly once to each question", async () => {
  let root = connect();
  const [schema = "", question = ""] = blocksOf(GUIDE, "sql");
  const results = (await root.query(schema)) as unknown as pg.QueryResult[];
  await root.query(question);
  // The state after a worker crashed between its commit and its ACK.
  await root.query("CREATE USER 'bob' WITH INTERNAL ROLE user");
  await root.query(
    "EXECUTE AS USER 'bob' (INSERT INTO ai.messages VALUES (1, 'user', 'Again?'), (1, 'assistant', 'Earlier reply'))",
  );

  writeFileSync(
    join(server().folder, "worker.py"),
    blocksOf(GUIDE, "python").join("\n"),
  );
  const env = {
    DATABASE_URL: url("assistant"),
    KALAM_TOKEN: results.at(-1)?.rows[0].api_key,
  };
  let crash: unknown;
  void run(python, ["-c", FAIL_FIRST_CALL], { env }).then((result) => {
    crash = result;
  });
  const isCaughtUp = async () => {
    expect(crash).toBeUndefined();
    return (
      (
        await root.query(
          "SELECT 1 FROM system.topics WHERE group_id = 'assistant' AND lag = 0",
        )
      ).rowCount === 1
    );
  };
  await until(isCaughtUp, "the worker acknowledges both questions");

  await server().stop();
  await server().start();
  root = connect();
  await root.query(
    "EXECUTE AS USER 'bob' (INSERT INTO ai.messages VALUES (2, 'user', 'Still there?'))",
  );
  await until(isCaughtUp, "the worker reconnects");

  const { rows } = await root.query(
    "SELECT _user, body FROM all_users('ai.messages') WHERE role = 'assistant' ORDER BY _user, id",
  );
  expect(rows).toEqual([
    { _user: "ada", body: "You asked: What is a topic?" },
    { _user: "bob", body: "Earlier reply" },
    { _user: "bob", body: "You asked: Still there?" },
  ]);
});
