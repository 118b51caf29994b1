// The simulation's handler and its runner. It records the prompts and the tool runs, and can hold an answer until a kill.
import type { UIMessage } from "ai";
import type { ChatHandler } from "kalam-link/ai";
import { generate } from "../ai-model.js";
import type { Runner } from "./runners.js";

export class Backend {
  readonly runner: Runner;
  /** The messages that the handler has last received for each answer, by the answer's id. */
  readonly prompts = new Map<string, UIMessage[]>();
  /** The last message of each prompt whose tool had already run for its request. */
  readonly repeated: unknown[] = [];
  /** The requests whose tool has run. */
  readonly #ran = new Set<unknown>();
  #held: Promise<void> | undefined;

  constructor(start: (handler: ChatHandler) => Runner) {
    this.runner = start(({ row, messages }) => {
      this.prompts.set(row.id, messages);
      const held = this.#held;
      this.#held = undefined;
      return generate(messages, (name) => {
        if (name === "text") return held;
        if (this.#ran.has(row.request_id)) this.repeated.push(messages.at(-1));
        this.#ran.add(row.request_id);
      });
    });
  }

  /** Holds the next attempt in the middle of its text. Returns a function that kills its runner, and lets its model continue. */
  hold(): () => Promise<void> {
    let resume = () => {};
    this.#held = new Promise((resolve) => {
      resume = resolve;
    });
    return () => this.runner.kill().then(resume);
  }
}
