// Tests the recovery of an answer whose route is killed, with real processes and the default durations.
// @tier slow
import { fork } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { build } from "esbuild";
import { expect, onTestFinished, test } from "vitest";
import {
  chatFactories,
  eventually,
  PASSWORD,
  startChatServer,
  storedMessages,
} from "../support/ai-chat.js";
import { contentOf } from "../support/chat-simulation/oracle.js";

test("an open device recovers the answer of a killed route, and its tool does not run again", async () => {
  const server = await startChatServer();
  onTestFinished(() => server.dispose());
  const outfile = join(server.folder, "route.cjs");
  const entryPoints = [join(import.meta.dirname, "../support/ai-route.ts")];
  await build({ entryPoints, outfile, bundle: true, platform: "node" });
  async function startRoute(closedGate: string) {
    const child = fork(outfile, [server.url, PASSWORD, closedGate], {
      execArgv: [],
    });
    const exited = once(child, "exit");
    const kill = async () => {
      child.kill("SIGKILL");
      await exited;
    };
    onTestFinished(kill);
    const [{ port }] = await once(child, "message");
    return { url: `http://127.0.0.1:${port}/`, kill };
  }

  const { open, signIn } = chatFactories(() => server);
  let route = await startRoute("text");
  const { chat, client, state } = await open("killed", signIn(), {
    api: "/api/chat",
    fetch: (_, init) => fetch(route.url, init),
  });
  const answer = () => chat.messages.map(contentOf)[1];
  void chat.sendMessage({ text: "weather" });
  await eventually(() => answer()?.[1]).toBe("About weather");
  await route.kill();
  route = await startRoute("tool");
  await eventually(answer).toEqual([
    "weather output-available fine",
    expect.stringMatching(/ end$/),
  ]);
  await eventually(() => storedMessages(client, "killed")).toEqual(
    chat.messages,
  );
  expect(state().error).toBeUndefined();
});
