// Mastra's storage, memory, workflows and vector store.
process.env.MASTRA_TELEMETRY_DISABLED = "1";
const { Mastra } = await import("@mastra/core/mastra");
const { Agent } = await import("@mastra/core/agent");
const { createStep, createWorkflow } = await import("@mastra/core/workflows");
const { Memory } = await import("@mastra/memory");
const { PgVector, PostgresStore } = await import("@mastra/pg");
const { z } = await import("zod");

const connectionString = process.env.DATABASE_URL;

/** Prints a value as JSON with sorted keys. */
function show(label, value) {
  const sorted = (_, item) =>
    item?.constructor === Object
      ? Object.fromEntries(Object.entries(item).sort())
      : item;
  console.log(label, JSON.stringify(value, sorted));
}

// The second store finds the tables of the first.
const first = new PostgresStore({ id: "first", connectionString });
await first.init();
await first.close();
const storage = new PostgresStore({ id: "second", connectionString });
await storage.init();

const memory = new Memory({
  storage,
  options: { workingMemory: { enabled: true, scope: "resource" } },
});
const agent = new Agent({
  id: "counter",
  name: "counter",
  instructions: "Count the questions.",
  memory,
  model: {
    specificationVersion: "v2",
    provider: "fake",
    modelId: "fake",
    supportedUrls: {},
    async doGenerate({ prompt }) {
      const questions = prompt.filter(({ role }) => role === "user");
      return {
        content: [{ type: "text", text: `${questions.length} questions` }],
        finishReason: "stop",
        usage: { inputTokens: 1, outputTokens: 1, totalTokens: 2 },
        warnings: [],
      };
    },
  },
});

const number = z.object({ n: z.number() });
const schemas = { inputSchema: number, outputSchema: number };
const factors = [2, 3, 4, 5, 6, 7, 8, 9];
const multiply = (factor) =>
  createStep({
    id: `times${factor}`,
    ...schemas,
    execute: async ({ inputData }) => ({ n: inputData.n * factor }),
  });
const approve = createStep({
  id: "approve",
  inputSchema: z.record(z.string(), number),
  outputSchema: number,
  resumeSchema: number,
  async execute({ inputData, resumeData, suspend }) {
    const sum = Object.values(inputData).reduce((sum, { n }) => sum + n, 0);
    return resumeData ? { n: sum + resumeData.n } : suspend({ sum });
  },
});
const mastra = new Mastra({
  storage,
  logger: false,
  agents: { agent },
  workflows: {
    sum: createWorkflow({ id: "sum", ...schemas })
      .parallel(factors.map(multiply))
      .then(approve)
      .commit(),
  },
});

async function useMemory() {
  const resourceId = "alice";
  const at = (minute) => new Date(Date.UTC(2025, 0, 1, 0, minute));
  const threads = async (filter) => {
    const page = await memory.listThreads({ filter });
    return [page.total, page.threads.map(({ id }) => id).sort()];
  };
  const recall = async (options) => {
    const { messages } = await memory.recall(options);
    return messages.map(({ role, content }) => [role, content.parts[0].text]);
  };
  for (const id of ["a", "b"]) {
    const times = { createdAt: at(0), updatedAt: at(0) };
    await memory.saveThread({
      thread: { id, resourceId, title: id, metadata: { topic: id }, ...times },
    });
  }
  show("thread", await memory.getThreadById({ threadId: "a" }));
  await memory.updateThread({ id: "a", title: "A", metadata: { stars: 2 } });
  show("updated", (await memory.getThreadById({ threadId: "a" })).metadata);
  show("threads", await threads({ resourceId }));
  show("by metadata", await threads({ metadata: { topic: "b" } }));

  const content = (text) => ({ format: 2, parts: [{ type: "text", text }] });
  const threadId = "a";
  await memory.saveMessages({
    messages: [0, 1, 2, 3, 4, 5].map((n) => ({
      id: `m${n}`,
      threadId,
      resourceId,
      role: n % 2 ? "assistant" : "user",
      content: content(`message ${n}`),
      createdAt: at(n),
    })),
  });
  show("page", await recall({ threadId, perPage: 2, page: 1 }));
  const filter = { dateRange: { start: at(4) } };
  show("by date", await recall({ threadId, filter }));
  const store = await storage.getStore("memory");
  const include = [{ id: "m3", withPreviousMessages: 1, withNextMessages: 1 }];
  const around = await store.listMessages({ threadId, perPage: 1, include });
  show(
    "context",
    around.messages.map(({ id }) => id),
  );
  await memory.updateMessages({
    messages: [{ id: "m0", content: content("edited") }],
  });
  await memory.deleteMessages(["m4", "m5"]);
  await memory.cloneThread({ sourceThreadId: threadId, newThreadId: "c" });
  show("clone", await recall({ threadId: "c" }));
  for (const workingMemory of ["likes tea", "likes coffee"]) {
    await memory.updateWorkingMemory({ threadId, resourceId, workingMemory });
  }
  show("working", await memory.getWorkingMemory({ threadId, resourceId }));

  for (const question of ["one", "two"]) {
    const options = { memory: { thread: "chat", resource: resourceId } };
    show("reply", (await agent.generate(question, options)).text);
  }
  show("chat", await recall({ threadId: "chat" }));
  await memory.deleteThread("a");
  show("threads", await threads({ resourceId }));
}

async function useWorkflows() {
  const workflow = mastra.getWorkflow("sum");
  const runId = "run";
  const run = () => workflow.createRun({ runId });
  const started = await (await run()).start({ inputData: { n: 1 } });
  show("started", [started.status, started.steps.approve.suspendPayload]);
  const waiting = await workflow.listWorkflowRuns({ status: "suspended" });
  show(
    "suspended",
    waiting.runs.map((run) => run.runId),
  );
  const resume = { step: "approve", resumeData: { n: 100 } };
  const resumed = await (await run()).resume(resume);
  show("resumed", [resumed.status, resumed.result]);
  show("stored", (await workflow.getWorkflowRunById(runId)).status);

  // The event-driven engine saves parallel steps like this: with FOR UPDATE, and without a retry.
  const store = await storage.getStore("workflows");
  const key = { workflowName: "sum", runId };
  await Promise.all(
    factors.map((n) =>
      store.updateWorkflowResults({
        ...key,
        stepId: `extra${n}`,
        result: { status: "success", output: { n } },
        requestContext: {},
      }),
    ),
  );
  await store.updateWorkflowState({ ...key, opts: { status: "canceled" } });
  const { status, context } = await store.loadWorkflowSnapshot(key);
  show("steps", [status, Object.keys(context).sort()]);
  await workflow.deleteWorkflowRunById(runId);
  show("runs", (await workflow.listWorkflowRuns()).total);
}

async function useVectors() {
  const indexName = "docs";
  const earlier = new PgVector({ id: "earlier", connectionString });
  await earlier.createIndex({ indexName, dimension: 3 });
  await earlier.disconnect();
  const vectors = new PgVector({ id: "vectors", connectionString });
  await vectors.createIndex({
    indexName,
    dimension: 3,
    indexConfig: { type: "hnsw" },
  });
  await vectors.upsert({
    indexName,
    ids: ["x", "y", "z"],
    vectors: [
      [1, 0, 0],
      [1, 1, 0],
      [0, 1, 1],
    ],
    metadata: [
      { kind: "note", year: 2023, tags: ["a", "b"] },
      { kind: "mail", year: 2024, tags: ["b"], author: { name: "bob" } },
      { kind: "note", year: 2025, tags: [] },
    ],
  });
  const query = async (options) => {
    const queryVector = [1, 0.2, 0];
    const hits = await vectors.query({ indexName, queryVector, ...options });
    return hits.map((hit) => ({ ...hit, score: hit.score.toFixed(4) }));
  };
  show("nearest", await query({ topK: 2, includeVector: true }));
  for (const filter of [
    { kind: "note" },
    { "author.name": "bob" },
    { year: { $gte: 2024 } },
    { kind: { $in: ["mail", "other"] } },
    { tags: { $all: ["a", "b"] } },
    { author: { $exists: true } },
    { $or: [{ kind: { $ne: "note" } }, { year: { $lt: 2024 } }] },
  ]) {
    show(
      JSON.stringify(filter),
      (await query({ filter })).map(({ id }) => id),
    );
  }
  const update = { vector: [1, 0.2, 0], metadata: { kind: "new" } };
  await vectors.updateVector({ indexName, id: "z", update });
  await vectors.deleteVector({ indexName, id: "x" });
  await vectors.deleteVectors({ indexName, filter: { kind: "mail" } });
  show("changed", await query({ minScore: 0.5 }));
  const { dimension, count, metric } = await vectors.describeIndex({
    indexName,
  });
  show("index", [dimension, count, metric]);
  show("indexes", await vectors.listIndexes());
  await vectors.truncateIndex({ indexName });
  await vectors.deleteIndex({ indexName });
  show("indexes", await vectors.listIndexes());
  await vectors.disconnect();
}

await useMemory();
await useWorkflows();
await useVectors();
await storage.close();
