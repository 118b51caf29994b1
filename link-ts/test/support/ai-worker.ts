// A worker process. Its model waits at each gate that the arguments name, until the parent sends that name.
import { Auth, createClient } from "kalam-link";
import { answerChats } from "kalam-link/ai";
import { generate } from "./ai-model.js";

const [url = "", password = "", ...closed] = process.argv.slice(2);
const opened = (name: string) =>
  new Promise<void>((resolve) =>
    process.on("message", (sent) => sent === name && resolve()),
  );
const gates = new Map(closed.map((name) => [name, opened(name)]));
process.on("disconnect", () => process.exit());

void answerChats(
  createClient({ url, auth: Auth.basic("worker", password) }),
  {},
  ({ messages, signal }) => {
    signal.addEventListener("abort", () => process.send?.("aborted"));
    return generate(messages, (name) => gates.get(name));
  },
);
