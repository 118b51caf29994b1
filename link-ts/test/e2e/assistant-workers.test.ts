// Checks that both workers of cli/templates/assistant handle a model's replies, and build their prompts, in the same way.
// @tier slow
import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { Auth, createClient } from "../../dist/node.js";
import {
  type Language,
  PASSWORD,
  rowsOf,
  startBackend,
} from "../support/assistant.js";
import { isLong } from "../support/form.js";
import { type ModelCall, startMockModel } from "../support/mock-model.js";
import {
  ANSWER,
  PROVIDERS,
  REASONING,
  startMockProvider,
} from "../support/mock-providers.js";
import { FaultyProxy } from "../support/proxy.js";
import { until } from "../support/server.js";

vi.setConfig({ testTimeout: 600_000 });

async function start(language: Language) {
  const model = await startMockModel();
  const backend = await startBackend(language, false, model.url, "test");
  const ada = backend.root.as("ada");

  const answerIds = new Map<string, string>();

  /** Writes what the web app writes. */
  async function submit(
    text: string,
    conversation_id: string = randomUUID(),
    files: Record<string, string> = {},
    images: object[] = [],
    answerParts: object[] = [],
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
    const parts = JSON.stringify([...images, { type: "text", text }]);
    answerIds.set(text, `${id}-answer`);
    await ada.insert("messages", [
      { conversation_id, id, role: "user", parts, text, status: "done" },
      {
        conversation_id,
        id: `${id}-answer`,
        role: "assistant",
        parts: JSON.stringify(answerParts),
        text: "",
        status: "waiting",
      },
    ]);
  }

  async function ask(...args: Parameters<typeof submit>) {
    await submit(...args);
    return model.call(args[0]);
  }

  /** Approves the open tool calls of a question's answer, as the web app does. */
  async function approve(question: string) {
    const id = answerIds.get(question);
    const row = await ada.queryOne("SELECT parts FROM messages WHERE id = $1", [
      id,
    ]);
    const parts = JSON.parse(String(row?.parts));
    for (const part of parts)
      if (part.state === "approval-requested") {
        part.state = "approval-responded";
        part.approval.approved = true;
      }
    await ada.query(
      "UPDATE messages SET parts = $2, status = 'waiting' WHERE id = $1",
      [id, JSON.stringify(parts)],
    );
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
      // Anthropic's provider adds its metadata as custom parts.
      parts: JSON.parse(String(row?.parts)).filter(
        ({ kind }: { kind?: string }) => kind !== "anthropic.message_start",
      ),
      metadata: JSON.parse(String(row?.metadata)),
    }).toMatchObject({
      chunks: "",
      status: "error" in expected ? "failed" : "done",
      ...expected,
    });
  }
  return { ...backend, model, ada, submit, ask, approve, check };
}
type Setup = Awaited<ReturnType<typeof start>>;

async function checkRetries({ model, ask, check }: Setup) {
  (await ask("Cut")).send("Hal").cutOff();
  (await ask("Down")).fail(503, "down");
  (await ask("Closed", "closed")).fail(429, "come back later", {
    "retry-after": "3600",
  });
  const busy = await ask("Busy");
  const rejectedAt = performance.now();
  busy.fail(429, "slow down", { "retry-after": "3" });
  (await model.call("Cut", 1)).send("Hal").end("error");
  (await model.call("Cut", 2)).send("Whole").end();
  (await model.call("Down", 1)).fail(503, "down");
  (await model.call("Busy", 1)).send("Now").end();
  // The default delay is one second. A slow machine can only make the time longer.
  expect(performance.now() - rejectedAt).toBeGreaterThan(2_500);
  (await model.call("Down", 2)).fail(503, "down");
  await check("Cut", { text: "Whole" });
  await check("Busy", { text: "Now" });
  await check("Closed", { error: "The model is busy." });
  (await ask("Open again", "closed")).send("Yes").end();
  await check("Open again", { text: "Yes" });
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

const FOUND = { type: "tool-search_conversations", state: "output-available" };

/** A tool whose result is in the log does not run again. */
async function checkToolResults({ model, ada, ask, approve, check }: Setup) {
  const query = { query: "nothing" };
  (await ask("Look up")).send("Wait.").callTool("search_conversations", query);
  (await model.call("Look up", 1)).send("Hal").cutOff();
  (await model.call("Look up", 2)).send("Hal").breakOff();
  const resumed = await model.call("Look up", 3);
  expect(resumed.prompt.slice(2)).toMatchObject([
    { role: "assistant", content: "Wait.", tool_calls: [{ id: "call" }] },
    { role: "tool", tool_call_id: "call" },
  ]);
  resumed.send("Whole").end();
  await check("Look up", { text: "Wait.\n\nWhole" });

  (await ask("Give up")).callTool("search_conversations", query);
  (await model.call("Give up", 1)).fail(401, "wrong key");
  await check("Give up", {
    error: "The model responded with status 401.",
    parts: [{ type: "step-start" }, FOUND],
  });

  (await ask("Rename", "renamed")).callTool("rename_conversation", {
    title: "The model's",
  });
  await check("Rename", { text: "" });
  await approve("Rename");
  const approved = await model.call("Rename", 1);
  await ada.update("conversations", { id: "renamed" }, { title: "The user's" });
  approved.fail(503, "down", { "retry-after": "0" });
  const retried = await model.call("Rename", 2);
  expect(retried.prompt.at(-1)?.content).toContain("Renamed.");
  retried.send("Done").end();
  await check("Rename", { text: "Done" });
  expect(
    await rowsOf(ada, "SELECT title FROM conversations WHERE id = 'renamed'"),
  ).toEqual([{ title: "The user's" }]);
}

const logOf = (chunks: unknown[]) =>
  chunks.map((one) => `${JSON.stringify(one)}\n`).join("");

/** A restore can bring back an answer that was running. */
async function checkAbandoned({ ada, ask, check }: Setup) {
  await ada.insert("conversations", { id: "restored", title: "" });
  const call = { toolCallId: "call", toolName: "search_conversations" };
  const chunks = [
    { type: "tool-input-start", ...call },
    { type: "tool-input-available", ...call, input: {} },
    { type: "tool-output-available", toolCallId: "call", output: [] },
  ];
  const old = {
    conversation_id: "restored",
    role: "assistant",
    parts: "[]",
    status: "running",
  };
  await ada.insert("messages", [
    {
      ...old,
      id: "old",
      chunks: logOf(chunks),
    },
    { ...old, id: "invalid", chunks: "{\n" },
  ]);
  (await ask("Restored", "restored")).send("Again").end();
  await check("Restored", { text: "Again" });
  expect(
    await rowsOf(
      ada,
      "SELECT status, chunks, parts -> 0 ->> 'state' AS state FROM messages WHERE id IN ('old', 'invalid') ORDER BY id",
    ),
  ).toEqual([
    { status: "stopped", chunks: "", state: null },
    { status: "stopped", chunks: "", state: FOUND.state },
  ]);
}

const TOO_LONG = "This model's maximum context length is 1024 tokens.";

const contentsOf = ({ prompt }: ModelCall) =>
  prompt.slice(1).map(({ content }) => content);

/** Stores finished turns. An answer is a string or its parts. */
async function seed(
  { ada }: Setup,
  conversation_id: string,
  turns: [string, string | object[]][],
) {
  await ada.insert("conversations", { id: conversation_id, title: "" });
  await ada.insert(
    "messages",
    turns.flat().map((content, position) => ({
      conversation_id,
      id: `m${position}`,
      position,
      role: position % 2 ? "assistant" : "user",
      parts: JSON.stringify(
        typeof content === "string"
          ? [{ type: "text", text: content }]
          : content,
      ),
    })),
  );
}

const numbered = (count: number) =>
  Array.from({ length: count }, (_, n): [string, string] => [`Q${n}`, `A${n}`]);

const search = (fields: object) => ({
  type: "tool-search_conversations",
  toolCallId: "earlier",
  input: { query: "code" },
  ...fields,
});

async function checkHistory(setup: Setup) {
  const { ask, check } = setup;
  const promptOf = async (...args: Parameters<typeof ask>) => {
    const call = await ask(...args);
    call.send("Noted").end();
    return call;
  };
  (await ask("Translate this", "failed")).fail(401, "wrong key");
  await check("Translate this", {
    error: "The model responded with status 401.",
  });
  expect(contentsOf(await promptOf("Please try again", "failed"))).toEqual([
    "Translate this",
    "[This answer was not finished.]",
    "Please try again",
  ]);

  await seed(setup, "tools", [
    [
      "Find it",
      [
        search({ state: "output-available", output: ["4711"] }),
        { type: "step-start" },
        { type: "text", text: "Found" },
      ],
    ],
    [
      "Stopped",
      [{ type: "reasoning", text: "Hm" }, search({ state: "input-available" })],
    ],
    ...numbered(100),
  ]);
  const whole = await promptOf("Which code?", "tools");
  expect(whole.prompt[0]?.content).not.toContain("omitted");
  expect(whole.prompt.slice(1, 7)).toMatchObject([
    { role: "user", content: "Find it" },
    { role: "assistant", tool_calls: [{ id: "earlier" }] },
    { role: "tool", tool_call_id: "earlier", content: '["4711"]' },
    { role: "assistant", content: "Found" },
    { role: "user", content: "Stopped" },
    { role: "assistant", content: "[This answer was not finished.]" },
  ]);
  expect(whole.prompt).toHaveLength(208);

  // One large result does not displace the messages before it.
  const output = `Start ${"😀".repeat(500_000)} end`;
  await seed(setup, "result", [
    ["First", "One"],
    ["Fetch", [search({ state: "output-available", output })]],
  ]);
  const shortened = contentsOf(await promptOf("And then?", "result"));
  expect(shortened[0]).toBe("First");
  expect(shortened[4]).toMatch(/Start 😀.*characters are omitted.*😀 end/su);
  expect(shortened[4]).not.toMatch(/\p{Surrogate}/u);

  // A file's URL does not reach the model.
  const link = {
    type: "file",
    mediaType: "image/png",
    url: `${setup.server.url}/linked.png`,
  };
  await setup.submit(
    "Look",
    "link",
    {},
    [link],
    [
      { ...link, type: "reasoning-file" },
      { type: "steering-message", id: "steering", parts: [link] },
    ],
  );
  const linked = await setup.model.call("[A file is omitted.]Look");
  expect(JSON.stringify(linked.prompt)).not.toContain("linked.png");
  linked.send("Noted").end();

  await seed(setup, "endless", numbered(600));
  const latest = await promptOf("Still there?", "endless");
  expect(latest.prompt[0]?.content).toContain("The first 101 questions");
  expect(contentsOf(latest)).toEqual([
    ...numbered(600).slice(101).flat(),
    "Still there?",
  ]);
}

async function checkContextLimit(setup: Setup) {
  const { model, ask, check } = setup;
  const essay = `Once ${"word ".repeat(4_000)}and then`;
  await seed(setup, "long", [...numbered(100), ["Essay", essay]]);
  let call = await ask("Continue", "long");
  expect(contentsOf(call).at(-2)).toBe(essay);
  for (const index of [1, 2, 3]) {
    call.fail(400, TOO_LONG);
    call = await model.call("Continue", index);
  }
  expect(JSON.stringify(call.prompt).length).toBeLessThan(4_000);
  expect(contentsOf(call).at(-2)).toMatch(
    /^Once .*\n\[\d+ characters are omitted\.\]\n.* and then$/,
  );
  const [, omitted] =
    /The first (\d+) questions/.exec(String(call.prompt[0]?.content)) ?? [];
  expect(call.prompt[1]).toMatchObject({
    role: "user",
    content: `Q${omitted}`,
  });
  call.send("Fits").end();
  await check("Continue", { text: "Fits" });

  (await ask("Tiny model")).fail(400, TOO_LONG);
  await check("Tiny model", {
    error: "This question is too long for the model.",
  });
}

async function checkRetrieval({ model, ask }: Setup) {
  /** Returns the system prompt that a model with room for `length` characters accepts. */
  const sourcesOf = async (length: number, ...args: Parameters<typeof ask>) => {
    let call = await ask(...args);
    for (
      let index = 1;
      JSON.stringify(call.prompt).length > length;
      index += 1
    ) {
      call.fail(400, TOO_LONG);
      call = await model.call(args[0], index);
    }
    call.send("Read").end();
    return call.prompt[0]?.content;
  };
  const contract = `${"Now this one is binding. ".repeat(800)}The cat sleeps. ${"So is this one. ".repeat(100)}`;
  const excerpts = await sourcesOf(8_000, "Any feline?", "files", {
    "contract.txt": contract,
  });
  expect(excerpts).toContain("The cat sleeps.");
  const [heading, text = ""] = String(excerpts).split(/:\n|\n\nAttached/);
  expect(heading).toContain(
    `contract.txt, whose ${contract.length} characters do not fit`,
  );
  // Adjacent passages are joined without their overlap.
  const pieces = text.split("\n[…]\n");
  expect(pieces.length).toBeGreaterThan(1);
  expect(pieces[0]?.length).toBeGreaterThan(1_000);
  for (const piece of pieces) expect(contract).toContain(piece);

  const invoice = `Invoice 4711. ${"An item. ".repeat(2_000)}`;
  expect(
    await sourcesOf(8_000, "Now summarise this one", "files", {
      "invoice.txt": invoice,
    }),
  ).toMatch(/Invoice 4711.*latest question: invoice.txt$/s);
  const book = "A line. ".repeat(25_000);
  expect(
    await sourcesOf(Infinity, "And that?", "book", { "book.txt": book }),
  ).toContain(`The file book.txt:\n${book}`);
  await sourcesOf(
    8_000,
    `${"2026年1月2日と3月4日と".repeat(10)}の支払期限は?`,
    "files",
  );
}

test.each(["TypeScript", "Python"] as const)(
  "the %s worker",
  async (language) => {
    const setup = await start(language);
    const { root, ada, model, ask, submit, check, isIdle } = setup;
    const killWorker = setup.startWorker();
    await Promise.all(
      [
        checkRetries,
        checkReplies,
        checkToolResults,
        checkAbandoned,
        checkHistory,
        checkContextLimit,
        checkRetrieval,
      ].map((run) => run(setup)),
    );

    // The last attempt kills its worker. Another answer continues after its tool result.
    (await ask("Survive")).callTool("search_conversations", { query: "x" });
    await model.call("Survive", 1);
    await until(
      async () =>
        !!(await ada.queryOne(
          "SELECT 1 FROM messages WHERE chunks LIKE '%tool-output-available%'",
        )),
      "the logged result",
    );
    (await ask("Crash")).fail(503, "down", { "retry-after": "0" });
    (await model.call("Crash", 1)).fail(503, "down", { "retry-after": "0" });
    await model.call("Crash", 2);
    await killWorker();
    setup.startWorker();
    await check("Crash", { error: "The answer was interrupted." });
    (await model.call("Survive", 2)).send("Alive").end();
    await check("Survive", { parts: [{}, FOUND, {}, { text: "Alive" }] });

    // Only finished answers cost a credit.
    await isIdle();
    expect(await rowsOf(ada, "SELECT credits FROM balance")).toEqual([
      { credits: 78n },
    ]);
    await ada.insert("credit_entries", { amount: -78 });
    const countFailures = () =>
      rowsOf(root, "SELECT count(*) AS n FROM system.failed_messages");
    const failures = await countFailures();
    await submit("Unpaid");
    await check("Unpaid", { error: "You have no credits left." });
    expect(model.questions()).not.toContain("Unpaid");
    // The operator can do nothing about that failure.
    await isIdle();
    expect(await countFailures()).toEqual(failures);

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

test("the Python worker puts the log of a stopped answer into the prompt", async () => {
  const setup = await start("Python");
  setup.startWorker();
  await seed(setup, "stopped", [["Count", []]]);
  const chunks = [
    { type: "text-start", id: "0" },
    { type: "text-delta", id: "0", delta: "One" },
    ", two",
  ];
  await setup.ada.update(
    "messages",
    { conversation_id: "stopped", id: "m1" },
    { status: "stopped", chunks: logOf(chunks) },
  );
  expect(contentsOf(await setup.ask("Continue", "stopped"))).toEqual([
    "Count",
    "One, two",
    "Continue",
  ]);
});

/** A PNG file in base64. */
const PIXEL =
  "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNkYPhfDwAChwGA60e6kgAAAABJRU5ErkJggg==";

async function checkRestoredFiles({
  server,
  root,
  ada,
  model,
  ask,
  submit,
  check,
}: Setup) {
  await ada.insert("conversations", { id: "picture", title: "" });
  const bytes = new Blob([Buffer.from(PIXEL, "base64")], { type: "image/png" });
  const file = await ada.uploadFile("files", bytes, { name: "pixel.png" });
  await ada.insert("files", { conversation_id: "picture", id: "pixel", file });
  const image = {
    type: "file",
    mediaType: "image/png",
    filename: "pixel.png",
    url: "kalam-file:pixel",
  };
  await submit("Look", "picture", {}, [image]);
  (await model.call("Look")).send("A pixel").end();
  await check("Look", { text: "A pixel" });
  const backups = join(server.folder, "backups");
  await root.query(`BACKUP DATABASE TO '${backups}'`);
  await ada.query("DELETE FROM conversations");
  await root.query(`RESTORE USER 'ada' FROM '${backups}'`);
  const restored = await ask("Restored", "picture");
  expect(JSON.stringify(restored.prompt)).toContain(
    `"data:image/png;base64,${PIXEL}"`,
  );
  restored.send("Still a pixel").end();

  await ada.query("DELETE FROM files");
  const deleted = await ask("Deleted", "picture");
  expect(JSON.stringify(deleted.prompt[1])).toMatch(/\[(A|The) file .*\]/);
  deleted.send("Gone").end();
  await check("Deleted", { text: "Gone" });
}

async function checkLargeHistory(setup: Setup) {
  const { ada, ask, check } = setup;
  await seed(setup, "large", numbered(17));
  const output = "result ".repeat(150_000);
  const parts = JSON.stringify([search({ state: "output-available", output })]);
  for (let position = 1; position < 34; position += 2)
    await ada.update(
      "messages",
      { conversation_id: "large", id: `m${position}` },
      { parts },
    );
  const call = await ask("Sum up", "large");
  expect(contentsOf(call)).toContain("Q16");
  expect(JSON.stringify(call.prompt).length).toBeLessThan(410_000);
  call.send("Much").end();
  await check("Sum up", { text: "Much" });
}

async function checkLargeAnswer({ server, ask, check }: Setup) {
  const proxy = new FaultyProxy(server.url);
  await proxy.start();
  const device = createClient({
    url: proxy.url,
    auth: Auth.basic("ada", PASSWORD),
  });
  onTestFinished(() => device.disconnect().then(() => proxy.stop()));
  const call = await ask("Write on", "essay");
  const answer = device.live<{ chunks: string }>(
    "SELECT * FROM ai.messages WHERE conversation_id = 'essay' ORDER BY position DESC LIMIT 50",
  );
  await answer.ready();
  const append = (text: string) => {
    call.send(text);
    return until(() => !!answer.rows[0]?.chunks.includes(text), "an append");
  };
  await append("word ".repeat(120_000));
  const before = proxy.bytes;
  for (let word = 0; word < 5; word += 1) await append(` word${word}`);
  expect(proxy.bytes - before).toBeLessThan(100_000);
  call.end();
  await check("Write on", { metadata: { finishReason: "stop" } });
}

/** One user asks as many questions as the worker has handlers, and the model answers none. */
async function checkFairness({ root, model, submit }: Setup) {
  for (let count = 0; count < 64; count += 1) await submit("Endless");
  await model.call("Endless", 47);
  await root.query(`CREATE USER ben WITH PASSWORD '${PASSWORD}'`);
  const ben = root.as("ben");
  await ben.insert("conversations", { id: "ben", title: "" });
  const parts = JSON.stringify([{ type: "text", text: "My turn" }]);
  await ben.insert("messages", [
    {
      conversation_id: "ben",
      id: "question",
      role: "user",
      parts,
      status: "done",
    },
    {
      conversation_id: "ben",
      id: "answer",
      role: "assistant",
      parts: "[]",
      status: "waiting",
    },
  ]);
  await model.call("My turn");
  expect(model.questions().filter((one) => one === "Endless")).toHaveLength(48);
}

test.each(["TypeScript", "Python"] as const)(
  "the %s worker handles restored files, large messages and a busy user",
  async (language) => {
    const setup = await start(language);
    setup.startWorker();
    await checkRestoredFiles(setup);
    await checkLargeAnswer(setup);
    if (!isLong) return;
    await checkLargeHistory(setup);
    await setup.isIdle();
    await checkFairness(setup);
  },
);

async function checkProvider(setup: Setup, name: keyof typeof PROVIDERS) {
  const { ada, submit, approve, check, isIdle } = setup;
  const { settings, calls, answers, requests, violations } =
    await startMockProvider(name);
  const killWorker = setup.startWorker(settings);
  const inputs = [{ query: "ferry" }, { query: "bus" }];
  calls.push(
    ...inputs.map((input) => ({ name: "search_conversations", input })),
  );
  // The second prompt has the calls of the first answer.
  for (const question of [`Ask ${name}`, `Ask ${name} again`]) {
    await submit(question, name);
    await isIdle();
    expect(violations).toEqual([]);
    await check(question, {
      parts: [
        { type: "step-start" },
        { type: "reasoning", text: REASONING },
        ...inputs.map((input) => ({ state: "output-available", input })),
        { type: "step-start" },
        { type: "text", text: ANSWER },
      ],
    });
  }
  expect(requests).toHaveLength(4);
  for (const text of ["You are a helpful assistant.", "ferry", ANSWER])
    expect(requests[2]).toContain(text);

  answers.cutOffs = 1;
  await submit(`Cut ${name} off`, name);
  await check(`Cut ${name} off`, { metadata: { finishReason: "stop" } });
  // The retry continues after the tool results.
  expect([answers.sent, requests.length], name).toEqual([4, 7]);

  // The reasoning and its signature survive in the row, until the user has approved the call.
  calls.splice(0, 1, { name: "rename_conversation", input: { title: "New" } });
  const question = `Rename with ${name}`;
  await submit(question, name, {}, [
    {
      type: "file",
      mediaType: "image/png",
      url: `data:image/png;base64,${PIXEL}`,
    },
  ]);
  await check(question, { text: "" });
  expect(requests.at(-1)).toContain(PIXEL);
  await approve(question);
  await isIdle();
  expect(violations).toEqual([]);
  await check(question, { text: ANSWER });
  expect(
    await ada.queryOne("SELECT title FROM conversations WHERE id = $1", [name]),
  ).toEqual({ title: "New" });

  // The image is now in the history.
  calls.shift();
  const sent = requests.length;
  await submit(`Look again with ${name}`, name);
  await check(`Look again with ${name}`, { text: ANSWER });
  expect(requests[sent]).toMatch(
    new RegExp(`"(data:image/png;base64,)?${PIXEL}"`),
  );
  await killWorker();
}

test.each(["TypeScript", "Python"] as const)(
  "the %s worker follows the rules of each provider",
  async (language) => {
    const setup = await start(language);
    for (const name of Object.keys(PROVIDERS))
      await checkProvider(setup, name as keyof typeof PROVIDERS);

    setup.startWorker({ OPENAI_MODEL: "" });
    await setup.submit("No model");
    await setup.check("No model", {
      text: "[Echo model: set MODEL for real answers.] No model",
    });
  },
);
