// The things that users and networks do in a simulation. An action that does not apply to its device returns false.
import { isToolUIPart, type UIMessage } from "ai";
import { expect } from "vitest";
import { eventually } from "../ai-chat.js";
import type { Random } from "../random.js";
import type { Device, User } from "./device.js";
import { contentOf, FORBIDDEN, type Intent, isOpenCall } from "./oracle.js";
import type { Simulation } from "./simulation.js";

export interface Step {
  simulation: Simulation;
  device: Device;
  random: Random;
  /** A text that no other step has. */
  label: string;
  /** Each user's messages at an earlier time, as an app would cache them. */
  caches: Map<User, UIMessage[]>;
}

type Action = (step: Step) => Promise<unknown> | false;
type Meaning = Omit<Intent, "number" | "seen">;

const TOPICS = ["hello", "weather", "pay", "pay", "locate"];
/** Another answer to "endless" would need another Stop. One to "large" could be replaced before its size is counted. */
const ANSWERED_ONCE: unknown[] = ["endless", "large"];

const partsOf = (...texts: string[]) =>
  texts.map((text) => ({ type: "text" as const, text }));

/** Asks a question, after `prepare` has changed the chat as `meaning` describes. */
function ask(
  { simulation, device, random, label }: Step,
  {
    topic = random.pick(TOPICS),
    prepare,
    ...meaning
  }: Meaning & { topic?: string; prepare?: () => unknown } = {},
) {
  const question = { key: label, role: "user", content: [topic, label] };
  const drafts = meaning.anchor ? [] : simulation.draftsOf(device);
  return simulation.send(
    device,
    { ...meaning, added: [...drafts, question] },
    async () => {
      if (prepare) await prepare();
      const parts = partsOf(...question.content);
      void device.chat.sendMessage({ id: label, parts });
    },
  );
}

/** Picks a stored question on the screen, and returns it with the entries that follow it. */
function pickQuestion({ simulation, device, random }: Step) {
  const view = simulation.viewOf(device);
  const questions = view.filter(({ role }) => role === "user");
  const question = random.pick(questions.slice(-3));
  if (!question) return;
  return { question, later: view.slice(view.indexOf(question) + 1) };
}

/** Returns a tool result for the last message on the screen, if that waits for one. */
function pickResult({ simulation, device, random }: Step) {
  const { chat, name } = device;
  const message = chat.lastMessage;
  const part = message?.parts.find(isToolUIPart);
  if (!message || !part || !isOpenCall(contentOf(message)[0])) return;
  const key = simulation.keyOf(message);
  const approved = random.below(2) === 0;
  const { toolCallId, approval } = part;
  return approval
    ? {
        result: { key, call: `pay approval-responded ${approved}` },
        prepare: () =>
          chat.addToolApprovalResponse({ id: approval.id, approved }),
      }
    : {
        result: { key, call: `locate output-available ${name}` },
        prepare: () =>
          chat.addToolOutput({ tool: "locate", toolCallId, output: name }),
      };
}

function repeatQuestion(step: Step, content?: string[]) {
  const { simulation, device } = step;
  const picked = pickQuestion(step);
  if (
    !picked ||
    (!content && ANSWERED_ONCE.includes(picked.question.content[0]))
  )
    return false;
  const messageId = picked.question.key;
  const meaning = {
    anchor: messageId,
    deleted: picked.later.map(({ key }) => key),
    ...(content && { edited: { key: messageId, content } }),
  };
  return simulation.send(device, meaning, () =>
    content
      ? device.chat.sendMessage({ messageId, parts: partsOf(...content) })
      : device.chat.regenerate({ messageId }),
  );
}

function reload(step: Step, messages: UIMessage[]): void {
  step.simulation.forget(step.device);
  step.device.reload(messages);
}

const loaded = (device: Device) =>
  eventually(() => device.hook.state().isLoading, "the page loads").toBe(false);

/** The actions that every seed has. */
export const BASIC_ACTIONS: Record<string, Action> = {
  ask: (step) => ask(step),

  disconnect({ simulation, device, random }) {
    if (device.network !== "online") return false;
    const isStale = !device.client.outbox && random.below(2) === 0;
    simulation.disconnect(device, isStale ? "stale" : "offline");
    return Promise.resolve();
  },

  reconnect: ({ simulation, device }) =>
    device.network !== "online" && simulation.reconnect(device),
};

/** Each seed has only some of these actions, so that a frequent failure does not hide a rare one. */
export const OPTIONAL_ACTIONS: Record<string, Action> = {
  regenerate: (step) => repeatQuestion(step),

  edit: (step) => repeatQuestion(step, [step.random.pick(TOPICS), step.label]),

  sendToolResult(step) {
    const { simulation, device } = step;
    const picked = pickResult(step);
    // The AI SDK does not continue an answer while it waits for another.
    if (!picked || /submitted|streaming/.test(device.chat.status)) return false;
    device.continues = true;
    const meaning = { result: picked.result, continues: true };
    return simulation.send(device, meaning, picked.prepare);
  },

  askAfterToolResult(step) {
    const picked = pickResult(step);
    return !!picked && ask(step, picked);
  },

  askAfterMasking(step) {
    const { simulation, device, random, label } = step;
    const entry = random.pick(
      simulation
        .viewOf(device)
        .filter(
          ({ content }) => content[1] && /^(step|About)/.test(content[1]),
        ),
    );
    if (!entry) return false;
    const content = [...entry.content.slice(0, -1), `${label} masked`];
    const mask = (message: UIMessage) =>
      simulation.keyOf(message) === entry.key
        ? {
            ...message,
            parts: [
              ...message.parts.slice(0, -1),
              ...partsOf(`${label} masked`),
            ],
          }
        : message;
    const prepare = () => {
      device.chat.messages = device.chat.messages.map(mask);
    };
    return ask(step, { edited: { key: entry.key, content }, prepare });
  },

  askAfterDeleting(step) {
    const { simulation, device, random } = step;
    const picked = pickQuestion(step);
    if (!picked) return false;
    const { question, later } = picked;
    const next = later.findIndex(({ role }) => role === "user");
    const isInner = next >= 0 && random.below(2) === 0;
    const deleted = [question, ...(isInner ? later.slice(0, next) : later)].map(
      ({ key }) => key,
    );
    const prepare = () => {
      const { messages } = device.chat;
      const keys = messages.map((message) => simulation.keyOf(message));
      device.chat.messages = isInner
        ? messages.filter((_, index) => !deleted.includes(keys[index] ?? ""))
        : messages.slice(0, keys.indexOf(question.key));
    };
    const anchor = isInner ? undefined : question.key;
    return ask(step, { anchor, deleted, prepare });
  },

  askAfterSystemMessage(step) {
    const { chat } = step.device;
    const prepare = () => {
      const id = `${step.label}-system`;
      const parts = partsOf("Be brief.");
      chat.messages = [{ id, role: "system", parts }, ...chat.messages];
    };
    return ask(step, { prepare });
  },

  askForbidden: (step) => ask(step, { topic: FORBIDDEN }),

  askFailing: (step) =>
    ask(step, { topic: step.random.pick(["wrong key", "rate limit"]) }),

  askLarge(step) {
    const { simulation, device } = step;
    const hasLarge = simulation
      .viewOf(device)
      .some(({ content }) => content[0] === "large");
    if (
      device.network !== "online" ||
      simulation.draftsOf(device)[0] ||
      hasLarge
    )
      return false;
    return ask(step, { topic: "large" });
  },

  askAndLoseResponse(step) {
    const { simulation, device } = step;
    // Without the response, the device could not tell which of several questions is rejected.
    if (device.network !== "online" || simulation.draftsOf(device)[0])
      return false;
    device.losesResponse = true;
    return ask(step);
  },

  askAndStop(step) {
    const { simulation, device, random } = step;
    if (device.network !== "online" || simulation.draftsOf(device)[0])
      return false;
    const stopper = random.pick(
      simulation.devices.filter(
        ({ user, network }) => user === device.user && network === "online",
      ),
    );
    return ask(step, { topic: "endless" }).then(async () => {
      const answer = () => {
        const { messages } = stopper.chat;
        const index = messages.findIndex(({ id }) => id === step.label);
        return messages.slice(index, index + 2).map(contentOf);
      };
      await eventually(answer, "the answer streams").toEqual([
        ["endless", step.label],
        ["About endless"],
      ]);
      const { writes } = stopper;
      await stopper.hook.state().stop();
      await eventually(() => stopper.writes, "Stop is written").toBe(
        writes + 1,
      );
    });
  },

  askAndKillRunner(step) {
    const { simulation, device, random, label } = step;
    if (device.network !== "online" || simulation.draftsOf(device)[0])
      return false;
    const kill = simulation.backend.hold();
    const topic = random.pick(["hello", "weather"]);
    return ask(step, { topic }).then(async () => {
      const end = () =>
        device.chat.messages
          .slice(-2)
          .map((message) => contentOf(message).at(-1));
      await eventually(end, "the answer streams").toEqual([
        label,
        `About ${topic}`,
      ]);
      await kill();
    });
  },

  askAndLeave(step) {
    const { simulation, device, label } = step;
    if (device.network !== "online" || simulation.draftsOf(device)[0])
      return false;
    const added = [{ key: label, role: "user", content: [label] }];
    const leave = () => {
      device.nextId = label;
      // With `text`, the AI SDK calls the transport asynchronously.
      void device.chat.sendMessage({ text: label });
      device.hook.unmount();
    };
    return simulation.send(device, { added }, leave).then(async () => {
      reload(step, []);
      await loaded(device);
    });
  },

  reload(step) {
    const { device, caches, random } = step;
    if (device.network !== "online") return false;
    const cached = caches.get(device.user) ?? [];
    const { rows } = device.hook.state();
    caches.set(
      device.user,
      device.chat.messages.filter(({ id }) =>
        rows.some((row) => row.id === id),
      ),
    );
    reload(step, cached);
    if (random.below(2) === 0) return ask(step);
    return loaded(device).then(() =>
      expect(device.hook.status(), "a reloaded chat is ready").toBe("ready"),
    );
  },

  backUpOrRestore: ({ simulation, device }) =>
    simulation.hasBackup
      ? simulation.restore(device.user)
      : simulation.viewOf(device).length > 0 && simulation.backUp(),

  async switchUser({ simulation, device }) {
    simulation.forget(device);
    device.switchUser();
    await simulation.reconnect(device);
    await loaded(device);
  },
};
