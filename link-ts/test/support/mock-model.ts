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
    const chunk = { choices: [{ index: 0, delta: { content } }] };
    this.#response.write(`data: ${JSON.stringify(chunk)}\n\n`);
    return this;
  }

  end(): void {
    this.#response.end("data: [DONE]\n\n");
  }
}

export async function startMockModel() {
  const calls: ModelCall[] = [];
  const server = createServer(async (request, response) => {
    const { messages } = (await json(request)) as { messages: Prompt };
    calls.push(new ModelCall(messages, response));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const callsFor = (question: string) =>
    calls.filter(({ prompt }) => prompt.at(-1)?.content === question);
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`,
    questions: () => calls.map(({ prompt }) => prompt.at(-1)?.content),
    /** Waits for the first call with this question, or for a later one. */
    async call(question: string, index = 0): Promise<ModelCall> {
      await until(() => callsFor(question).length > index, question);
      return callsFor(question)[index] as ModelCall;
    },
  };
}
