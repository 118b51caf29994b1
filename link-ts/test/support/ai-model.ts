// A scripted model with tools. The question's first text selects its output.
import {
  APICallError,
  convertToModelMessages,
  jsonSchema,
  stepCountIs,
  streamText,
  tool,
  type UIMessage,
} from "ai";
import { MockLanguageModelV3 } from "ai/test";

/** A file that is too large to stay in its message. */
export const LARGE = btoa("large file ".repeat(10_000));

/** Waits until the test lets the model pass the named point. */
export type Gate = (name: string) => unknown;

const finish = (reason: string) => ({
  type: "finish",
  finishReason: { unified: reason, raw: reason },
  usage: { inputTokens: {}, outputTokens: {} },
});

async function* script(texts: string[], hasResult: boolean, gate: Gate) {
  const [question = ""] = texts;
  const id = "0";
  if (["weather", "pay", "locate"].includes(question) && !hasResult) {
    yield { type: "reasoning-start", id };
    for (const delta of ["I need", " a tool"])
      yield { type: "reasoning-delta", id, delta };
    yield { type: "reasoning-end", id };
    yield {
      type: "source",
      sourceType: "url",
      id,
      url: "https://example.invalid/",
    };
    yield { type: "file", mediaType: "text/plain", data: btoa("small") };
    yield {
      type: "tool-call",
      toolCallId: texts.join("-"),
      toolName: question,
      input: '{"city":"Oslo"}',
    };
    yield finish("tool-calls");
    return;
  }
  if (question === "large") {
    // The later parts are separate appends to a large row.
    for (const delta of ["x".repeat(600_000), ..."abcd"]) {
      yield { type: "reasoning-start", id };
      yield { type: "reasoning-delta", id, delta };
      yield { type: "reasoning-end", id };
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
  if (question === "draw")
    yield { type: "file", mediaType: "text/plain", data: LARGE };
  yield { type: "text-start", id };
  for (const delta of ["About ", question])
    yield { type: "text-delta", id, delta };
  await gate("text");
  if (question === "cut") return;
  if (question === "endless") await new Promise(() => {});
  for (let token = 0; question === "long" && token < 2_000; token += 1) {
    yield { type: "text-delta", id, delta: " 123456789" };
    if (token % 100 === 0)
      await new Promise((resolve) => setTimeout(resolve, 20));
  }
  for (const delta of [':\n"\ud83d', '\ude00"', " end"])
    yield { type: "text-delta", id, delta };
  yield { type: "text-end", id };
  yield finish("stop");
}

export async function generate(messages: UIMessage[], gate: Gate = () => {}) {
  const asked = messages.filter(({ role }) => role === "user").at(-1);
  const texts =
    asked?.parts.flatMap((part) => (part.type === "text" ? part.text : [])) ??
    [];
  const [question] = texts;
  const model = new MockLanguageModelV3({
    doStream: async ({ prompt }) => {
      if (question === "wrong key")
        throw new APICallError({
          message: "secret",
          url: "",
          requestBodyValues: {},
          statusCode: 401,
        });
      if (question === "rate limit")
        throw new APICallError({
          message: "slow down",
          url: "",
          requestBodyValues: {},
          statusCode: 429,
          responseHeaders: { "retry-after": "3600" },
        });
      const parts = script(texts, prompt.at(-1)?.role === "tool", gate);
      const stream = new ReadableStream({
        async pull(controller) {
          const { done, value } = await parts.next();
          if (done) controller.close();
          else controller.enqueue(value);
        },
      });
      return { stream };
    },
  });
  const inputSchema = jsonSchema<object>({ type: "object" });
  const execute = async () => {
    await gate("tool");
    return "fine";
  };
  return streamText({
    model,
    messages: await convertToModelMessages(messages, {
      ignoreIncompleteToolCalls: true,
    }),
    tools: {
      weather: tool({ inputSchema, execute }),
      pay: tool({ inputSchema, execute, needsApproval: true }),
      locate: tool({ inputSchema, outputSchema: jsonSchema<string>({}) }),
    },
    stopWhen: stepCountIs(3),
    maxRetries: 0,
    onError: () => {},
  });
}
