// Checks that both workers of docs/examples/assistant handle a model's replies, and build their prompts, in the same way.
// @tier slow
import { randomUUID } from "node:crypto";
import { expect, test, vi } from "vitest";
import { type Language, rowsOf, startBackend } from "../support/assistant.js";
import { startMockModel } from "../support/mock-model.js";
import { until } from "../support/server.js";

vi.setConfig({ testTimeout: 600_000 });

async function start(language: Language) {
  const model = await startMockModel();
  const backend = await startBackend(language, false, model.url, "test");
  const [ada, killWorker] = [backend.root.as("ada"), backend.startWorker()];

  const answerIds = new Map<string, string>();

  /** Writes what the web app writes. */
  async function submit(
    text: string,
    conversation_id: string = randomUUID(),
    files: Record<string, string> = {},
  ) {
    const id = randomUUID();
    await ada.query(
      "INSERT INTO conversations (id, title) VALUES ($1, $1) ON CONFLICT DO NOTHING",
      [conversation_id],
    );
    for (const [name, content] of Object.entries(files)) {
      const file = await ada.uploadFile("attachments", new Blob([content]), {
        name,
      });
      await ada.call("attach", [conversation_id, id, file, content]);
    }
    const parts = JSON.stringify([{ type: "text", text }]);
    answerIds.set(text, `${id}-answer`);
    await ada.insert("messages", [
      { conversation_id, id, role: "user", parts, text, status: "done" },
      {
        conversation_id,
        id: `${id}-answer`,
        role: "assistant",
        parts: "[]",
        text: "",
        status: "waiting",
      },
    ]);
  }

  async function ask(...args: Parameters<typeof submit>) {
    await submit(...args);
    return model.call(args[0]);
  }

  /** Waits for the final row of a question's answer, and compares it. */
  async function check(question: string, expected: object) {
    const read = () =>
      ada.queryOne(
        "SELECT * FROM messages WHERE id = $1 AND status IN ('done', 'failed')",
        [answerIds.get(question)],
      );
    await until(async () => !!(await read()), question);
    const row = await read();
    expect({
      ...row,
      parts: JSON.parse(String(row?.parts)),
      metadata: JSON.parse(String(row?.metadata)),
    }).toMatchObject({
      chunks: "",
      status: "error" in expected ? "failed" : "done",
      ...expected,
    });
  }
  return { ...backend, model, ada, killWorker, submit, ask, check };
}
type Setup = Awaited<ReturnType<typeof start>>;

async function checkRetries({ model, ask, check }: Setup) {
  (await ask("Cut")).send("Hal").cutOff();
  (await ask("Down")).fail(503, "down");
  (await ask("Closed")).fail(429, "come back later", { "retry-after": "3600" });
  const busy = await ask("Busy");
  const rejectedAt = performance.now();
  busy.fail(429, "slow down", { "retry-after": "3" });
  (await model.call("Cut", 1)).send("Whole").end();
  (await model.call("Down", 1)).fail(503, "down");
  (await model.call("Busy", 1)).send("Now").end();
  // The default delay is one second. A slow machine can only make the time longer.
  expect(performance.now() - rejectedAt).toBeGreaterThan(2_500);
  (await model.call("Down", 2)).fail(503, "down");
  await check("Cut", { text: "Whole" });
  await check("Busy", { text: "Now" });
  await check("Closed", { error: "The model is busy." });
  await check("Down", { error: "The model responded with status 503." });
}

async function checkReplies({ model, ask, check }: Setup) {
  (await ask("No delta", "trip"))
    .choice({})
    .choice({ delta: { reasoning_content: "Hm" } })
    .send("Lis")
    .send("bon")
    .end("length");
  await check("No delta", {
    metadata: { finishReason: "length" },
    parts: [
      { type: "step-start" },
      { type: "reasoning", text: "Hm", state: "done" },
      { type: "text", text: "Lisbon", state: "done" },
    ],
  });
  (await ask("Refusal")).choice({ delta: { refusal: "I cannot." } }).end();
  await check("Refusal", { text: "I cannot." });
  (await ask("Blank")).end("content_filter");
  await check("Blank", { error: "The model returned no answer." });

  (await ask("Tool")).callTool("search_conversations", { query: "lisbon" });
  (await ask("Unknown tool")).callTool("launch", {});
  const continued = await model.call("Tool", 1);
  expect(continued.prompt.at(-1)?.content).toContain("Lisbon");
  continued.send("Found").end();
  await check("Tool", {
    parts: [
      { type: "step-start" },
      {
        type: "tool-search_conversations",
        toolCallId: "call",
        state: "output-available",
        input: { query: "lisbon" },
        output: [{ title: "trip", excerpt: "Lisbon" }],
      },
      { type: "step-start" },
      { type: "text", text: "Found", state: "done" },
    ],
  });
  (await model.call("Unknown tool", 1)).send("Sorry").end();
  await check("Unknown tool", { text: "Sorry" });
}

/** A restore can bring back an answer that was running. */
async function checkAbandoned({ ada, ask, check }: Setup) {
  await ada.insert("conversations", { id: "restored", title: "" });
  await ada.insert("messages", {
    conversation_id: "restored",
    id: "old",
    role: "assistant",
    parts: "[]",
    status: "running",
  });
  (await ask("Restored", "restored")).send("Again").end();
  await check("Restored", { text: "Again" });
  expect(
    await ada.queryOne("SELECT status FROM messages WHERE id = 'old'"),
  ).toEqual({ status: "stopped" });
}

async function checkContextLimit({ model, ask, check }: Setup) {
  (await ask("Essay", "long")).send("word ".repeat(4_000)).end();
  let call = await ask("More", "long");
  expect(JSON.stringify(call.prompt).length).toBeGreaterThan(10_000);
  for (const index of [1, 2]) {
    call.fail(400, "This model's maximum context length is 1024 tokens.");
    call = await model.call("More", index);
  }
  expect(JSON.stringify(call.prompt).length).toBeLessThan(4_000);
  expect(call.prompt).toHaveLength(4);
  call.send("Fits").end();
  await check("More", { text: "Fits" });
}

async function checkRetrieval({ ask }: Setup) {
  const sourcesOf = async (...args: Parameters<typeof ask>) => {
    const call = await ask(...args);
    call.send("Read").end();
    return call.prompt[0]?.content;
  };
  const contract = `${"Now this one is binding. ".repeat(800)}The cat sleeps. ${"So is this one. ".repeat(100)}`;
  expect(
    await sourcesOf("Any feline?", "files", { "contract.txt": contract }),
  ).toContain("The cat sleeps.");
  const invoice = `Invoice 4711. ${"An item. ".repeat(2_000)}`;
  expect(
    await sourcesOf("Now summarise this one", "files", {
      "invoice.txt": invoice,
    }),
  ).toMatch(/Invoice 4711.*latest question: invoice.txt$/s);
  const small = "A line. ".repeat(1_000);
  expect(
    await sourcesOf("And that?", "small", { "small.txt": small }),
  ).toContain(small);
  await sourcesOf(
    `${"2026年1月2日と3月4日と".repeat(10)}の支払期限は?`,
    "files",
  );
}

test.each(["TypeScript", "Python"] as const)(
  "the %s worker",
  async (language) => {
    const setup = await start(language);
    const { root, ada, model, ask, submit, check, isIdle } = setup;
    await Promise.all(
      [
        checkRetries,
        checkReplies,
        checkAbandoned,
        checkContextLimit,
        checkRetrieval,
      ].map((run) => run(setup)),
    );

    // The last attempt kills its worker.
    (await ask("Crash")).fail(503, "down", { "retry-after": "0" });
    (await model.call("Crash", 1)).fail(503, "down", { "retry-after": "0" });
    await model.call("Crash", 2);
    await setup.killWorker();
    setup.startWorker();
    await check("Crash", { error: "The answer was interrupted." });

    // Only finished answers cost a credit.
    await isIdle();
    expect(await rowsOf(ada, "SELECT credits FROM balance")).toEqual([
      { credits: 87n },
    ]);
    await ada.insert("credit_entries", { amount: -87 });
    await submit("Unpaid");
    await check("Unpaid", { error: "You have no credits left." });
    expect(model.questions()).not.toContain("Unpaid");

    // The topic has no text that could outlive its message.
    const [request] = await rowsOf(
      root,
      "CONSUME FROM requests FROM EARLIEST LIMIT 1",
    );
    expect(Object.keys(JSON.parse(String(request?.payload))).sort()).toEqual([
      "_seq",
      "conversation_id",
      "id",
    ]);
  },
);
