// Sends the intents of simulated devices to both the server and the oracle, and checks that they agree.
import { rm } from "node:fs/promises";
import { join } from "node:path";
import type { UIMessage } from "ai";
import type { KalamClient } from "kalam-link";
import { expect, onTestFinished } from "vitest";
import {
  isUnfinished,
  type MessageRow,
  toMessage,
} from "../../../src/ai/rows.js";
import { eventually, storedRows } from "../ai-chat.js";
import type { Backend } from "./backend.js";
import { type Device, USERS, type User } from "./device.js";
import {
  assume,
  type Branch,
  commit,
  contentOf,
  type Entry,
  type Intent,
  restore,
} from "./oracle.js";
import { Traffic } from "./traffic.js";

/** A chat that has all rows is idle after this many tasks, even if it must interrupt and replay an answer. */
const SETTLING_TASKS = 4;
/** More frequent queries would take the CPU time from the answers that they wait for. */
const QUERY_INTERVAL_MS = 40;

const lineOf = ({ role, content }: Pick<Entry, "role" | "content">) =>
  `${role}: ${content.join(" | ")}`;
const messageLine = (message: UIMessage) =>
  lineOf({ role: message.role, content: contentOf(message) });
const visibleLines = (branch: Branch) =>
  branch.filter(({ content }) => content.length > 0).map(lineOf);

/** The oracle's knowledge of a device. */
interface DeviceModel {
  /** The branch that the device assumes while it receives no rows. */
  view?: Branch | undefined;
  /** The intents in the outbox. */
  queued: [User, Intent][];
  /** The questions that the mounted chat has failed to store. It must not send the rejected ones again. */
  unsent: Map<string, "failed" | "rejected">;
  /** Whether the chat must report an error. */
  hasError: boolean;
}

export class Simulation {
  readonly devices: Device[];
  readonly backend: Backend;
  readonly #id: string;
  readonly #folder: string;
  readonly #root: KalamClient;
  readonly #models = new Map<Device, DeviceModel>();
  /** Each user's branches since the last check. The last one is current. */
  readonly #branches: Record<User, Branch[]> = { ada: [[]], ben: [[]] };
  /** The key of each message id. Devices choose the ids of answers, which the oracle learns from the rows. */
  readonly #keys = new Map<string, string>();
  readonly #traffic = new Traffic();
  /** The directory of the backup, and its branches. */
  #backup: { directory: string; branches: Record<User, Branch> } | undefined;
  #intents = 0;

  constructor(
    id: string,
    devices: Device[],
    root: KalamClient,
    backend: Backend,
    folder: string,
  ) {
    this.#folder = folder;
    this.#id = id;
    this.devices = devices;
    this.#root = root;
    this.backend = backend;
    for (const device of devices)
      this.#models.set(device, {
        queued: [],
        unsent: new Map(),
        hasError: false,
      });
  }

  /** Returns the branch that a device shows. */
  viewOf(device: Device): Branch {
    return this.#model(device).view ?? this.#branch(device.user);
  }

  keyOf({ id }: UIMessage): string {
    return this.#keys.get(id) ?? id;
  }

  /** Returns the questions on a device's screen that its next question takes along. */
  draftsOf(device: Device): Entry[] {
    const { unsent } = this.#model(device);
    return device.chat.messages
      .filter(({ id }) => unsent.get(id) === "failed")
      .map((message) => ({
        key: message.id,
        role: message.role,
        content: contentOf(message),
      }));
  }

  /** Runs `act`, which must cause one write, and passes its meaning to the oracle. */
  async send(
    device: Device,
    meaning: Omit<Intent, "number" | "seen">,
    act: () => unknown,
  ): Promise<void> {
    const model = this.#model(device);
    const number = ++this.#intents;
    const intent = { ...meaning, number, seen: this.viewOf(device) };
    const { writes, user, network, client } = device;
    model.hasError = false;
    for (const { key } of intent.added ?? []) model.unsent.delete(key);
    act();
    await eventually(() => device.writes, "a request is written").toBe(
      writes + 1,
    );
    if (network !== "offline") {
      await device.flush();
      if (this.#commit(device, user, intent) && model.view)
        model.view = assume(intent);
    } else if (client.outbox) {
      model.queued.push([user, intent]);
      model.view = assume(intent);
    } else this.#fail(device, intent);
  }

  disconnect(device: Device, network: "stale" | "offline"): void {
    this.#model(device).view = this.viewOf(device);
    device.setNetwork(network);
  }

  async reconnect(device: Device): Promise<void> {
    const model = this.#model(device);
    device.setNetwork("online");
    await device.flush();
    await device.client.sync();
    model.view = undefined;
    for (const [user, intent] of model.queued.splice(0))
      this.#commit(device, user, intent);
  }

  get hasBackup(): boolean {
    return !!this.#backup;
  }

  async backUp(): Promise<void> {
    const directory = join(this.#folder, this.#id);
    onTestFinished(() => rm(directory, { recursive: true, force: true }));
    await this.#root.query(`BACKUP DATABASE TO '${directory}'`);
    const branches = { ada: this.#branch("ada"), ben: this.#branch("ben") };
    this.#backup = { directory, branches };
  }

  /** Returns false unless the backup has the user's conversation, without which the questions in an outbox would fail. */
  restore(user: User): Promise<unknown> | false {
    const backup = this.#backup;
    if (!backup?.branches[user][0]) return false;
    this.#branches[user] = [
      restore(this.#branch(user), backup.branches[user], ++this.#intents),
    ];
    return this.#root.query(
      `RESTORE USER '${user}' FROM '${backup.directory}'`,
    );
  }

  /** Forgets what a device's chat has shown, after a reload or a change of the user. */
  forget(device: Device): void {
    const model = this.#model(device);
    model.unsent.clear();
    model.hasError = false;
  }

  /** Waits until all answers have ended, and checks the rows, the prompts, the screens and the traffic. */
  async check(): Promise<void> {
    const rows = await Promise.all(USERS.map((user) => this.#checkRows(user)));
    expect(
      this.backend.repeated.splice(0),
      "no tool with a logged result runs again",
    ).toEqual([]);
    // Equal screens do not prove that a device has the last rows, because a regenerated answer has the same text.
    const online = this.devices.filter(({ network }) => network === "online");
    await Promise.all(online.map(({ client }) => client.sync()));
    for (let task = 0; task < SETTLING_TASKS; task += 1)
      await new Promise((resolve) => setTimeout(resolve));
    for (const device of this.devices) await this.#checkScreen(device);
    this.#traffic.check(rows.flat(), this.devices);
  }

  #model(device: Device): DeviceModel {
    return this.#models.get(device) as DeviceModel;
  }

  #branch(user: User): Branch {
    return this.#branches[user].at(-1) as Branch;
  }

  #commit(device: Device, user: User, intent: Intent): boolean {
    const outcome = commit(this.#branch(user), intent);
    if (outcome.type === "accepted") this.#branches[user].push(outcome.branch);
    else if (user === device.user)
      this.#fail(device, intent, "key" in outcome ? outcome.key : undefined);
    return outcome.type === "accepted";
  }

  #fail(device: Device, { added = [] }: Intent, rejected?: string): void {
    const model = this.#model(device);
    model.hasError = true;
    for (const { key } of added)
      model.unsent.set(key, key === rejected ? "rejected" : "failed");
  }

  async #checkRows(user: User): Promise<MessageRow[]> {
    const read = () => storedRows(this.#root.as(user), this.#id);
    let rows = await read();
    if (rows.some(isUnfinished))
      await eventually(
        async () => {
          rows = await read();
          return rows.filter(isUnfinished).map(({ status }) => status);
        },
        "every request ends",
        QUERY_INTERVAL_MS,
      ).toEqual([]);
    const branch = this.#branch(user);
    expect(
      rows.map((row) => messageLine(toMessage(row))),
      `the rows of ${user} match the oracle`,
    ).toEqual(branch.map(lineOf));
    const [before = [], ...since] = this.#branches[user].splice(0);
    this.#branches[user].push(branch);
    for (const [index, { key, request }] of branch.entries()) {
      const id = rows[index]?.id ?? "";
      if (!this.#keys.has(id) && !before.some((old) => old.key === key))
        this.#keys.set(id, key);
      expect(this.#keys.get(id), "a message keeps its id").toBe(key);
      if (request && !before.some((old) => old.request === request))
        this.#checkPrompt(id, key, since);
    }
    return rows;
  }

  /** The worker may have read the history between two writes of an outbox, so each of the `branches` is right. */
  #checkPrompt(id: string, key: string, branches: Branch[]): void {
    const prompt = this.backend.prompts.get(id)?.filter((one) => one.id !== id);
    const histories = branches.flatMap((branch) => {
      const end = branch.findIndex((entry) => entry.key === key);
      if (end < 0) return [];
      // The worker gives a result to each call whose approval has no effect.
      const lines = visibleLines(branch.slice(0, end)).map((line) =>
        line
          .replace("approval-responded true", "output-error")
          .replace("approval-responded false", "output-denied"),
      );
      return [lines];
    });
    expect(histories, "the prompt matches the oracle").toContainEqual(
      prompt?.map(messageLine),
    );
  }

  async #checkScreen(device: Device): Promise<void> {
    const { unsent, hasError } = this.#model(device);
    const view = this.viewOf(device);
    const expected = {
      lines: visibleLines(view),
      keys: view.filter(({ content }) => content[0]).map(({ key }) => key),
      ...(hasError && { hasError }),
      ...(device.network === "online" && { isBusy: false }),
    };
    const stored = () =>
      device.chat.messages.filter(
        ({ id, role }) => role !== "system" && !unsent.has(id),
      );
    const read = () => ({
      lines: stored().map(messageLine),
      keys: stored().map((message) => this.keyOf(message)),
      hasError: !!device.hook.state().error,
      isBusy: /submitted|streaming/.test(device.chat.status),
    });
    await eventually(
      read,
      `the ${device.name} of ${device.user} matches the oracle`,
    ).toMatchObject(expected);
  }
}
