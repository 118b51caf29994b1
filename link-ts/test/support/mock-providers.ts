// The APIs of five model providers, with their rules for reasoning and tool calls. Each mock reasons, calls tools in
// parallel, and answers once it has their results. It rejects a request that breaks a rule with status 400.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { onTestFinished } from "vitest";

// biome-ignore lint/suspicious/noExplicitAny: each provider has its own schema.
type Json = any;

export const API_KEY = "the-key";
export const REASONING = "Two tools can help.";
export const ANSWER = "Both have run.";
/** Valid base64, as Google's client requires. */
const SIGNATURE = "c2lnbmF0dXJl";

interface Call {
  id: string;
  name: string;
  input: object;
}

interface Provider {
  model: string;
  /** The path of the base URL. */
  base: string;
  /** The path of the only endpoint that accepts tools for the model. */
  path: string;
  /** Asserts the provider's rules, and returns the ids or names of the results that end the prompt. */
  check(body: Json): string[];
  callTools(calls: Call[]): Json[];
  answer(): Json[];
}

/** Returns the items after the last question. */
const turnOf = (items: Json[], isQuestion: (item: Json) => boolean) =>
  items.slice(items.map(isQuestion).lastIndexOf(true) + 1);

const isUser = ({ role }: Json) => role === "user";

function responseEvents(items: Json[]): Json[] {
  const response = {
    id: "resp_1",
    object: "response",
    created_at: 1,
    model: "gpt-6",
    output: [],
  };
  const events = items.flatMap((item, output_index) => {
    const at = { item_id: item.id, output_index };
    const start = {
      reasoning: { summary: [] },
      function_call: { arguments: "" },
      message: { content: [] },
    }[item.type as string];
    const summary = { ...at, summary_index: 0 };
    const deltas = {
      reasoning: [
        {
          type: "response.reasoning_summary_part.added",
          ...summary,
          part: { type: "summary_text", text: "" },
        },
        {
          type: "response.reasoning_summary_text.delta",
          ...summary,
          delta: REASONING,
        },
        {
          type: "response.reasoning_summary_part.done",
          ...summary,
          part: item.summary?.[0],
        },
      ],
      function_call: [
        {
          type: "response.function_call_arguments.delta",
          ...at,
          delta: item.arguments,
        },
      ],
      message: [
        {
          type: "response.output_text.delta",
          ...at,
          content_index: 0,
          delta: ANSWER,
        },
      ],
    }[item.type as string];
    return [
      {
        type: "response.output_item.added",
        output_index,
        item: { ...item, ...start },
      },
      ...(deltas ?? []),
      { type: "response.output_item.done", output_index, item },
    ];
  });
  const usage = {
    input_tokens: 1,
    output_tokens: 1,
    total_tokens: 2,
    input_tokens_details: { cached_tokens: 0 },
    output_tokens_details: { reasoning_tokens: 0 },
  };
  return [
    {
      type: "response.created",
      response: { ...response, status: "in_progress" },
    },
    ...events,
    {
      type: "response.completed",
      response: { ...response, status: "completed", output: items, usage },
    },
  ].map((event, sequence_number) => ({ ...event, sequence_number }));
}

const openai: Provider = {
  model: "gpt-6",
  base: "/v1",
  path: "/v1/responses",
  check({ input, store }) {
    // OpenAI deletes stored items after 30 days, so a conversation must not depend on them.
    assert.equal(store, false);
    let hasReasoning = false;
    for (const item of input) {
      assert.notEqual(item.type, "item_reference");
      if (isUser(item)) hasReasoning = false;
      if (item.type === "reasoning") {
        assert.equal(item.encrypted_content, SIGNATURE);
        hasReasoning = true;
      }
      if (item.type === "function_call" && item.id)
        assert(
          hasReasoning,
          "a function call was provided without its reasoning item",
        );
    }
    const idsOf = (items: Json[], wanted: string) =>
      items
        .filter(({ type }) => type === wanted)
        .map(({ call_id }) => call_id)
        .sort();
    assert.deepEqual(
      idsOf(input, "function_call_output"),
      idsOf(input, "function_call"),
    );
    return idsOf(turnOf(input, isUser), "function_call_output");
  },
  callTools: (calls) =>
    responseEvents([
      {
        type: "reasoning",
        id: `rs_${calls[0]?.id}`,
        summary: [{ type: "summary_text", text: REASONING }],
        encrypted_content: SIGNATURE,
      },
      ...calls.map(({ id, name, input }) => ({
        type: "function_call",
        id: `fc_${id}`,
        call_id: id,
        name,
        arguments: JSON.stringify(input),
        status: "completed",
      })),
    ]),
  answer: () =>
    responseEvents([
      {
        type: "message",
        id: "msg_1",
        role: "assistant",
        status: "completed",
        content: [{ type: "output_text", text: ANSWER, annotations: [] }],
      },
    ]),
};

function messageEvents(stop_reason: string, blocks: Json[][]): Json[] {
  const usage = { input_tokens: 1, output_tokens: 1 };
  return [
    {
      type: "message_start",
      message: {
        id: "msg_1",
        type: "message",
        role: "assistant",
        model: anthropic.model,
        content: [],
        usage,
      },
    },
    ...blocks.flatMap(([content_block, ...deltas], index) => [
      { type: "content_block_start", index, content_block },
      ...deltas.map((delta) => ({ type: "content_block_delta", index, delta })),
      { type: "content_block_stop", index },
    ]),
    { type: "message_delta", delta: { stop_reason }, usage },
    { type: "message_stop" },
  ];
}

const blocksOf = (message: Json, wanted: string): Json[] =>
  message?.content.filter(({ type }: Json) => type === wanted) ?? [];

const anthropic: Provider = {
  model: "claude-sonnet-4-6",
  base: "/v1",
  path: "/v1/messages",
  check({ messages }) {
    const resultsOf = (message: Json) =>
      blocksOf(message, "tool_result")
        .map(({ tool_use_id }) => tool_use_id)
        .sort();
    for (const [index, message] of messages.entries()) {
      assert(message.content.length > 0, "a message is empty");
      assert.deepEqual(
        resultsOf(messages[index + 1]),
        blocksOf(message, "tool_use").map(({ id }) => id),
      );
    }
    const results = resultsOf(messages.at(-1));
    if (results.length > 0)
      assert.deepEqual(messages.at(-2).content[0], {
        type: "thinking",
        thinking: REASONING,
        signature: SIGNATURE,
      });
    return results;
  },
  callTools: (calls) =>
    messageEvents("tool_use", [
      [
        { type: "thinking", thinking: "", signature: "" },
        { type: "thinking_delta", thinking: REASONING },
        { type: "signature_delta", signature: SIGNATURE },
      ],
      ...calls.map(({ id, name, input }) => [
        { type: "tool_use", id, name, input: {} },
        { type: "input_json_delta", partial_json: JSON.stringify(input) },
      ]),
    ]),
  answer: () =>
    messageEvents("end_turn", [
      [
        { type: "text", text: "" },
        { type: "text_delta", text: ANSWER },
      ],
    ]),
};

const candidate = (parts: Json[], finishReason?: string) => ({
  candidates: [{ index: 0, content: { role: "model", parts }, finishReason }],
  usageMetadata: { promptTokenCount: 1, totalTokenCount: 1 },
});

const partsOf = (content: Json, field: string): Json[] =>
  content?.parts.filter((part: Json) => part[field]) ?? [];

const google: Provider = {
  model: "gemini-3-pro-preview",
  base: "/v1beta",
  path: "/v1beta/models/gemini-3-pro-preview:streamGenerateContent",
  check({ contents }) {
    for (const [index, content] of contents.entries())
      assert.equal(
        partsOf(contents[index + 1], "functionResponse").length,
        partsOf(content, "functionCall").length,
      );
    const results = partsOf(contents.at(-1), "functionResponse");
    // Only the first of parallel calls has a signature, and only the current turn is checked.
    if (results.length > 0)
      assert.equal(
        partsOf(contents.at(-2), "functionCall")[0].thoughtSignature,
        SIGNATURE,
      );
    return results.map(({ functionResponse }) => functionResponse.name);
  },
  callTools: (calls) => [
    candidate([{ text: REASONING, thought: true }]),
    candidate(
      calls.map(({ name, input }, index) => ({
        functionCall: { name, args: input },
        thoughtSignature: index === 0 ? SIGNATURE : undefined,
      })),
      "STOP",
    ),
  ],
  answer: () => [
    candidate([{ text: ANSWER }]),
    candidate([{ text: "" }], "STOP"),
  ],
};

const completion = (delta: object, finish_reason: string | null = null) => ({
  id: "1",
  object: "chat.completion.chunk",
  created: 1,
  model: "test",
  choices: [{ index: 0, delta, finish_reason }],
});

/** Returns all calls in one chunk. */
const toolCalls = (calls: Call[]) =>
  completion(
    {
      tool_calls: calls.map(({ id, name, input }, index) => ({
        index,
        id,
        type: "function",
        function: { name, arguments: JSON.stringify(input) },
      })),
    },
    "tool_calls",
  );

/** Asserts that the results of each message's calls follow it directly, and returns the last ones. */
function checkResults(messages: Json[]): string[] {
  for (const [index, { tool_calls }] of messages.entries()) {
    const ids = tool_calls?.map(({ id }: Json) => id) ?? [];
    const results = messages.slice(index + 1, index + 1 + ids.length);
    assert.deepEqual(
      results.map(({ tool_call_id }) => tool_call_id).sort(),
      ids,
    );
  }
  return turnOf(messages, isUser).flatMap(
    ({ tool_call_id }) => tool_call_id ?? [],
  );
}

const deepseek: Provider = {
  model: "deepseek-v4-pro",
  base: "",
  path: "/chat/completions",
  check({ messages }) {
    // This also applies to earlier turns.
    for (const { tool_calls, reasoning_content } of messages)
      if (tool_calls) assert.equal(reasoning_content, REASONING);
    return checkResults(messages);
  },
  callTools: (calls) => [
    completion({ role: "assistant", reasoning_content: REASONING }),
    toolCalls(calls),
  ],
  answer: () => [
    completion({ role: "assistant", content: ANSWER }),
    completion({}, "stop"),
  ],
};

const mistral: Provider = {
  model: "magistral-medium-latest",
  base: "/v1",
  path: "/v1/chat/completions",
  check({ messages }) {
    for (const [index, { role, tool_call_id }] of messages.entries())
      if (role === "tool") {
        assert.match(tool_call_id, /^[a-z\d]{9}$/i);
        assert.notEqual(messages[index + 1]?.role, "user");
      }
    return checkResults(messages);
  },
  callTools: (calls) => [
    completion({
      role: "assistant",
      content: [
        { type: "thinking", thinking: [{ type: "text", text: REASONING }] },
      ],
    }),
    toolCalls(calls),
  ],
  answer: () => [
    completion({
      role: "assistant",
      content: [{ type: "text", text: ANSWER }],
    }),
    completion({ content: "" }, "stop"),
  ],
};

export const PROVIDERS = { openai, anthropic, google, deepseek, mistral };

/** Starts a provider that responds to each question with the current `calls`. */
export async function startMockProvider(name: keyof typeof PROVIDERS) {
  const provider = PROVIDERS[name];
  const calls: Omit<Call, "id">[] = [];
  /** `cutOffs` is the number of next answers whose stream ends early, as after a timeout in a proxy. */
  const answers = { sent: 0, cutOffs: 0 };
  const [requests, violations]: [string[], string[]] = [[], []];
  const server = createServer(async (request, response) => {
    const body = await json(request);
    requests.push(JSON.stringify(body));
    try {
      assert.equal(request.url?.split("?")[0], provider.path);
      assert(
        Object.values(request.headers).join().includes(API_KEY),
        "the API key is missing",
      );
      const withIds = calls.map((call, index) => ({
        ...call,
        id: `call${String(requests.length * 10 + index).padStart(5, "0")}`,
      }));
      const isAnswer = provider.check(body).length > 0;
      const events = isAnswer ? provider.answer() : provider.callTools(withIds);
      if (isAnswer) answers.sent += 1;
      if (isAnswer && answers.cutOffs > 0) {
        answers.cutOffs -= 1;
        events.length =
          1 +
          events.findIndex((event) => JSON.stringify(event).includes(ANSWER));
      }
      response.setHeader("content-type", "text/event-stream");
      for (const event of events)
        response.write(
          `${event.type ? `event: ${event.type}\n` : ""}data: ${JSON.stringify(event)}\n\n`,
        );
      response.end();
    } catch (error) {
      violations.push(`${error} in ${requests.at(-1)}`);
      response
        .writeHead(400, { "content-type": "application/json" })
        .end(JSON.stringify({ error: { message: "invalid request" } }));
    }
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  const settings = {
    MODEL: `${name}:${provider.model}`,
    MODEL_API_KEY: API_KEY,
    MODEL_BASE_URL: `http://127.0.0.1:${port}${provider.base}`,
  };
  return { settings, calls, answers, requests, violations };
}
