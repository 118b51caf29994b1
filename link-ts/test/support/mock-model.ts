// An OpenAI-compatible endpoint whose answers a test writes token by token.
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { onTestFinished } from "vitest";
import { until } from "./server.js";

type Prompt = { role: string; content: string }[];

/** One request. It gets no response before `send` or `end`. */
export class ModelCall {
  readonly prompt: Prompt;
  readonly closed: Promise<unknown>;
  readonly #response: ServerResponse;

  constructor(prompt: Prompt, response: ServerResponse) {
    this.prompt = prompt;
    this.closed = once(response, "close");
    this.#response = response.setHeader("content-type", "text/event-stream");
  }

  send(content: string): this {
    return this.choice({ delta: { content } });
  }

  choice(fields: object): this {
    const chunk = { choices: [{ index: 0, ...fields }] };
    this.#response.write(`data: ${JSON.stringify(chunk)}\n\n`);
    return this;
  }

  end(finish_reason = "stop"): void {
    this.choice({ delta: {}, finish_reason });
    this.#response.end("data: [DONE]\n\n");
  }

  /** Ends the response with an error that has no status. */
  breakOff(): void {
    this.#response.end('data: {"error":{"message":"upstream failed"}}\n\n');
  }

  /** Ends the response without a finish reason, as a proxy does after a timeout. */
  cutOff(): void {
    this.#response.end();
  }

  callTool(name: string, input: object, id = "call"): void {
    const text = JSON.stringify(input);
    for (const piece of [
      { id, function: { name, arguments: text.slice(0, 1) } },
      { function: { arguments: text.slice(1) } },
    ])
      this.choice({ delta: { tool_calls: [{ index: 0, ...piece }] } });
    this.end("tool_calls");
  }

  fail(status: number, message: string, headers = {}): void {
    this.#response
      .writeHead(status, { "content-type": "application/json", ...headers })
      .end(JSON.stringify({ error: { message } }));
  }
}

/** An embedding that knows one pair of synonyms. */
const embed = (text: string, index: number) => ({
  index,
  embedding: /cat|feline/.test(text) ? [1, 0.5] : [0.5, 1],
});

function questionOf({ prompt }: ModelCall): string | undefined {
  // A question with images is a list of parts.
  const content = prompt.filter(({ role }) => role === "user").at(-1)
    ?.content as string | { text?: string }[] | undefined;
  return Array.isArray(content)
    ? content.map(({ text }) => text).join("")
    : content;
}

export async function startMockModel() {
  const calls: ModelCall[] = [];
  const server = createServer(async (request, response) => {
    const { messages, input } = (await json(request)) as {
      messages: Prompt;
      input?: string[];
    };
    if (input)
      response
        .setHeader("content-type", "application/json")
        .end(JSON.stringify({ data: input.map(embed) }));
    else calls.push(new ModelCall(messages, response));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const callsFor = (question: string) =>
    calls.filter((call) => questionOf(call) === question);
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`,
    questions: () => calls.map(questionOf),
    /** Waits for the first call with this question, or for a later one. */
    async call(question: string, index = 0): Promise<ModelCall> {
      await until(() => callsFor(question).length > index, question);
      return callsFor(question)[index] as ModelCall;
    },
  };
}
