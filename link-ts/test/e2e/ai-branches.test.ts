// Tests the branches of a conversation, also against a tree in memory. `KALAMDB_CHAT_SEEDS=7..20` selects other seeds.
import type { UIMessageChunk } from "ai";
import { expect, test } from "vitest";
import {
  chatSuite,
  eventually,
  type MountedChat,
  migration,
  storedRows,
} from "../support/ai-chat.js";
import { generate } from "../support/ai-model.js";
import { Device } from "../support/chat-simulation/device.js";
import { contentOf } from "../support/chat-simulation/oracle.js";
import { byForm } from "../support/form.js";
import { Random } from "../support/random.js";

const STEPS = 25;
const [first = 0, end = byForm(1, 30, 300)] =
  process.env.KALAMDB_CHAT_SEEDS?.split("..").map(Number) ?? [];

const { server, signIn, work, open } = chatSuite(
  `ALTER TABLE ai.messages ADD COLUMN language TEXT;
   ${migration("branches")}
   ALTER TABLE ai.branch_messages ADD COLUMN language TEXT`,
);
const OPTIONS = { branches: true, pageSize: 100 };

/** Returns each message's first words and its version, such as `About one 2/3`, and the chat's status. */
function screenOf({ chat, state }: MountedChat): string[] {
  const lines = chat.messages.map((message) => {
    const { index, count } = state().branchesOf(message.id);
    return `${contentOf(message)[0]?.split(":")[0]} ${index + 1}/${count}`;
  });
  return [...lines, chat.status];
}

const shows = (hook: MountedChat, ...lines: string[]) =>
  eventually(() => screenOf(hook)).toEqual([...lines, "ready"]);
const idAt = ({ chat }: MountedChat, index: number) =>
  chat.messages[index]?.id ?? "";

async function archivedTexts(id: string): Promise<string[]> {
  const sql = "SELECT text FROM ai.branch_messages WHERE conversation_id = $1";
  const rows = (await signIn().query(sql, [id])).rows<{ text: string }>();
  return rows.map(({ text }) => text.split(":")[0] ?? "").sort();
}

/** A message with the versions of its successor, and the one that was last shown. */
interface TreeNode {
  text: string;
  versions: TreeNode[];
  current?: TreeNode | undefined;
}

const pathOf = (node: TreeNode): TreeNode[] =>
  node.current ? [node, ...pathOf(node.current)] : [node];
const descendantsOf = (node: TreeNode): TreeNode[] =>
  node.versions.flatMap((one) => [one, ...descendantsOf(one)]);

function addVersion(parent: TreeNode, text: string): TreeNode {
  parent.current = { text, versions: [] };
  parent.versions.push(parent.current);
  return parent.current;
}

test.each(Array.from({ length: end - first }, (_, index) => first + index))(
  "seed %i matches a tree",
  async (seed) => {
    const [id, random] = [`tree-${seed}`, new Random(seed)];
    let prompt: string[] = [];
    // The answer names its step, so that its versions differ.
    work(({ messages, body }) => {
      prompt = messages.map(
        (message) => contentOf(message)[0]?.split(":")[0] ?? "",
      );
      return generate([
        {
          id: "",
          role: "user",
          parts: [{ type: "text", text: Object(body).step }],
        },
      ]);
    });
    const laptop = await Device.start("laptop", id, server.url, {
      ...OPTIONS,
      hasOutbox: true,
    });
    const hooks = [laptop.hook, await open(id, signIn(), OPTIONS)];
    const root: TreeNode = { text: "", versions: [] };
    for (let count = 0; count < STEPS; count += 1) {
      const [hook, step, path] = [
        random.pick(hooks),
        `step ${count}`,
        pathOf(root),
      ];
      const index = random.below(Math.max(path.length - 1, 1));
      const [parent = root, node] = path.slice(index);
      const [messageId, options] = [idAt(hook, index), { body: { step } }];
      const action = node
        ? random.pick([
            "ask",
            "replace",
            "replace",
            "select",
            "select",
            "select",
            "delete",
          ])
        : "ask";
      let question: TreeNode | undefined;
      if (action === "ask") {
        question = addVersion(path.at(-1) ?? root, step);
        await hook.chat.sendMessage({ text: step }, options);
      } else if (action === "select") {
        const version = random.below(parent.versions.length);
        parent.current = parent.versions[version];
        await hook.state().selectBranch(messageId, version);
      } else if (action === "delete") {
        parent.versions = parent.versions.filter((one) => one !== node);
        parent.current = undefined;
        await hook.state().deleteFrom(messageId);
      } else if (node?.text.startsWith("About")) {
        question = parent;
        await hook.chat.regenerate({ messageId, ...options });
      } else {
        question = addVersion(parent, step);
        await hook.chat.sendMessage({ messageId, text: step }, options);
      }
      if (question) addVersion(question, `About ${step}`);
      const shown = pathOf(root);
      const lines = shown.slice(1).map((one, at) => {
        const versions = shown[at]?.versions ?? [];
        return `${one.text} ${versions.indexOf(one) + 1}/${versions.length}`;
      });
      for (const one of hooks) {
        await shows(one, ...lines);
        expect(one.state().error).toBeUndefined();
      }
      if (question)
        expect(prompt).toEqual(shown.slice(1, -1).map(({ text }) => text));
      const hidden = descendantsOf(root).filter((one) => !shown.includes(one));
      expect(await archivedTexts(id)).toEqual(
        hidden.map(({ text }) => text).sort(),
      );
    }
  },
);

test("a selection stops a running answer, and keeps its text and the application's columns", async () => {
  work();
  const hook = await open("running", signIn(), {
    ...OPTIONS,
    columns: () => ({ language: "no" }),
  });
  await hook.chat.sendMessage({ text: "one" });
  await shows(hook, "one 1/1", "About one 1/1");
  const id = idAt(hook, 0);
  void hook.chat.sendMessage({ messageId: id, text: "endless" });
  await eventually(() => screenOf(hook)).toEqual([
    "endless 2/2",
    "About endless 1/1",
    "streaming",
  ]);
  // A double click selects once.
  await Promise.all(
    [0, 0].map((index) => hook.state().selectBranch(id, index)),
  );
  await shows(hook, "one 1/2", "About one 1/1");
  expect(hook.state().error).toBeUndefined();
  await hook.state().selectBranch(id, 1);
  await shows(hook, "endless 2/2", "About endless 1/1");
  expect(await storedRows(hook.client, "running")).toMatchObject([
    { language: "no" },
    { status: "stopped" },
  ]);
  await expect(hook.state().selectBranch(id, 2)).rejects.toThrow(
    "no version 2",
  );
  await expect(hook.state().deleteFrom("unknown")).rejects.toThrow(
    "not stored",
  );
});

test.each(["edit", "regenerate"])(
  "a running answer keeps its text and its tool results after `%s`",
  async (id) => {
    let requests = 0;
    work(({ row, messages }) =>
      row.conversation_id !== id || ++requests > 1
        ? generate(messages)
        : new ReadableStream<UIMessageChunk>({
            start(stream) {
              const call = { toolCallId: "1", toolName: "pay", input: {} };
              stream.enqueue({ type: "tool-input-available", ...call });
              stream.enqueue({
                type: "tool-output-available",
                toolCallId: "1",
                output: "paid",
              });
              stream.enqueue({ type: "text-start", id: "1" });
              stream.enqueue({ type: "text-delta", id: "1", delta: "So far" });
            },
          }),
    );
    const hook = await open(id, signIn(), OPTIONS);
    const kept = [
      { state: "output-available", output: "paid" },
      { text: "So far" },
    ];
    void hook.chat.sendMessage({ text: "one" });
    await eventually(() => hook.chat.messages[1]?.parts).toMatchObject(kept);
    if (id === "edit") {
      void hook.chat.sendMessage({ messageId: idAt(hook, 0), text: "two" });
      await shows(hook, "two 2/2", "About two 1/1");
    } else {
      void hook.chat.regenerate();
      await shows(hook, "one 1/1", "About one 2/2");
    }
    const index = id === "edit" ? 0 : 1;
    await hook.state().selectBranch(idAt(hook, index), 0);
    await eventually(() => hook.chat.messages[1]?.parts).toMatchObject(kept);
    expect((await storedRows(hook.client, id))[1]).toMatchObject({
      status: "stopped",
      text: "So far",
      chunks: "",
    });
  },
);

test.each(["select", "delete"])("an outdated device cannot %s", async (id) => {
  work();
  const phone = await open(id, signIn(), OPTIONS);
  const laptop = await Device.start("laptop", id, server.url, {
    ...OPTIONS,
    hasOutbox: true,
  });
  await phone.chat.sendMessage({ text: "one" });
  await phone.chat.regenerate();
  await shows(laptop.hook, "one 1/1", "About one 2/2");
  laptop.setNetwork("offline");
  const { selectBranch, deleteFrom } = laptop.hook.state();
  const changed =
    id === "select"
      ? selectBranch(idAt(phone, 1), 0)
      : deleteFrom(idAt(phone, 1));
  await phone.chat.sendMessage({ text: "two" });
  laptop.setNetwork("online");
  await changed;
  expect(laptop.hook.state().error).toMatchObject({
    details: "CONVERSATION_CHANGED",
  });
  await shows(
    laptop.hook,
    "one 1/1",
    "About one 2/2",
    "two 1/1",
    "About two 1/1",
  );
});

test("an empty answer does not become a version", async () => {
  work(
    ({ messages, body }) =>
      body ? generate(messages) : Promise.reject(new Error("down")),
    { attemptsMax: 1, onError: () => {} },
  );
  const hook = await open("empty", signIn(), OPTIONS);
  await hook.chat.sendMessage({ text: "one" });
  await hook.chat.regenerate({ body: {} });
  await shows(hook, "one 1/1", "About one 1/1");
  expect(await archivedTexts("empty")).toEqual([]);
});

test("messages that `setMessages` removes are deleted with their branches", async () => {
  work();
  const hook = await open("removed", signIn(), OPTIONS);
  const { chat } = hook;
  await chat.sendMessage({ text: "zero" });
  await chat.sendMessage({ messageId: idAt(hook, 0), text: "one" });
  await chat.sendMessage({ text: "two" });
  await chat.regenerate();
  await shows(hook, "one 2/2", "About one 1/1", "two 1/1", "About two 2/2");
  chat.messages = chat.messages.slice(0, 2);
  await chat.sendMessage({ text: "three" });
  expect(await archivedTexts("removed")).toEqual(["About zero", "zero"]);
  await shows(hook, "one 2/2", "About one 1/1", "three 1/1", "About three 1/1");

  // An edit keeps its earlier version, although its predecessor is deleted in the same request.
  chat.messages = chat.messages.filter((_, index) => index !== 1);
  await chat.sendMessage({ messageId: idAt(hook, 1), text: "four" });
  await shows(hook, "one 2/2", "four 2/2", "About four 1/1");

  chat.messages = [];
  await chat.sendMessage({ text: "new" });
  expect(await archivedTexts("removed")).toEqual([]);
});

test("a version can be selected after its page has moved on", async () => {
  work();
  const hook = await open("paged", signIn(), { branches: true, pageSize: 3 });
  await hook.chat.sendMessage({ text: "one" });
  await hook.chat.regenerate();
  for (const text of ["two", "three"]) await hook.chat.sendMessage({ text });
  const later = ["two 1/1", "About two 1/1", "three 1/1", "About three 1/1"];
  await shows(hook, "one 1/1", "About one 2/2", ...later);
  await hook.state().selectBranch(idAt(hook, 1), 0);
  await shows(hook, "one 1/1", "About one 1/2");
  await hook.state().selectBranch(idAt(hook, 1), 1);
  await shows(hook, "one 1/1", "About one 2/2", ...later);
});

test("without branches, `deleteFrom` also ends a running answer", async () => {
  work();
  const hook = await open("plain");
  await hook.chat.sendMessage({ text: "one" });
  void hook.chat.sendMessage({ text: "endless" });
  await eventually(() => screenOf(hook)).toContain("About endless 1/1");
  await hook.state().deleteFrom(idAt(hook, 2));
  await shows(hook, "one 1/1", "About one 1/1");
  expect(await storedRows(hook.client, "plain")).toHaveLength(2);
});
