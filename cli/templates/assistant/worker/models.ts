// The model providers, and the echo model that answers without one.
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { simulateReadableStream, type UIMessageChunk } from "ai";
import type { SqlTool } from "kalam-link/agent";
import { OPENAI_BASE_URL } from "./settings.ts";

export const compatible = createOpenAICompatible({
  name: "compatible",
  baseURL: OPENAI_BASE_URL,
  apiKey: process.env.OPENAI_API_KEY,
});

/** Uses the vendor's own package, which knows its rules for reasoning and tool calls. */
export async function loadModel(id: string) {
  const [, provider, name = ""] = /^(\w+):(.+)$/.exec(id) ?? [];
  const settings = {
    apiKey: process.env.MODEL_API_KEY || undefined,
    baseURL: process.env.MODEL_BASE_URL || undefined,
  };
  switch (provider) {
    case "openai":
      return (await import("@ai-sdk/openai")).createOpenAI({
        ...settings,
        baseURL: settings.baseURL ?? OPENAI_BASE_URL,
      })(name);
    case "anthropic":
      return (await import("@ai-sdk/anthropic")).createAnthropic(settings)(
        name,
      );
    case "google":
      return (await import("@ai-sdk/google")).createGoogleGenerativeAI(
        settings,
      )(name);
    case "deepseek":
      return (await import("@ai-sdk/deepseek")).createDeepSeek(settings)(name);
    case "mistral":
      return (await import("@ai-sdk/mistral")).createMistral(settings)(name);
    case "compatible":
      return compatible(name);
    default:
      throw new Error(
        `MODEL must start with openai:, anthropic:, google:, deepseek: or mistral:, but it is ${id}`,
      );
  }
}
export type Model = Awaited<ReturnType<typeof loadModel>>;

/** Repeats the question. If it is a SQL statement, it also calls the tool, so that you can try Undo without a model. */
export async function echo(question: string, tool: SqlTool) {
  const [id, toolCallId, input] = ["echo", "echo", { sql: question }];
  const call: UIMessageChunk[] = /^(INSERT|UPDATE|DELETE) /.test(question)
    ? [
        { type: "tool-input-available", toolCallId, toolName: "sql", input },
        {
          type: "tool-output-available",
          toolCallId,
          output: await tool.execute(input),
        },
      ]
    : [];
  const words = [
    "[Echo model: set MODEL for real answers.]",
    ...` ${question}`.split(/(?= )/),
  ];
  return simulateReadableStream<UIMessageChunk>({
    chunkDelayInMs: 50,
    chunks: [
      ...call,
      { type: "text-start", id },
      ...words.map((delta) => ({ type: "text-delta" as const, id, delta })),
      { type: "text-end", id },
      { type: "finish", messageMetadata: { finishReason: "stop" } },
    ],
  });
}
