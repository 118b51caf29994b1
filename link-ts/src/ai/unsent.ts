// The questions and edits whose writes have failed, so that an application can return their text to the user.
import type { KalamClient, Row } from "kalam-link";
import type { OfflineClient } from "../offline/types.js";
import type { MessagePatch } from "./patches.js";
import { MESSAGES, type MessageRow } from "./rows.js";
import type { UnsentMessage } from "./store.js";

export class UnsentMessages {
  readonly #outbox: OfflineClient["outbox"] | undefined;
  readonly #conversation: string;
  readonly #onChange: () => void;
  /** The patches of the failed writes that no outbox lists. */
  readonly #unlisted = new Set<readonly MessagePatch[]>();

  constructor(
    client: KalamClient & Partial<Pick<OfflineClient, "outbox">>,
    conversation: string,
    onChange: () => void,
  ) {
    this.#outbox = client.outbox;
    this.#conversation = conversation;
    this.#onChange = onChange;
  }

  /** Reports the outbox's rejections, which include those of earlier pages and other tabs. Returns a function that stops. */
  watch(): () => void {
    let seen: unknown;
    const check = () => {
      if (seen !== this.#outbox?.rejected) this.#onChange();
      seen = this.#outbox?.rejected;
    };
    return this.#outbox?.onChange(check) ?? (() => {});
  }

  add(patches: readonly MessagePatch[]): void {
    this.#unlisted.add(patches);
  }

  /** Returns the messages that a later request has not put into `rows`. */
  list(rows: readonly MessageRow[]): UnsentMessage[] {
    const messageOf = (
      id: unknown,
      values: Row = {},
      dismiss: () => void,
    ): UnsentMessage[] => {
      const { role, status, text, parts } = values;
      // A request and Stop have a status, and a tool result has no text.
      const isTyped =
        typeof text === "string" &&
        typeof parts === "string" &&
        !status &&
        role !== "assistant";
      return isTyped && !rows.some((row) => row.id === id && row.text === text)
        ? [
            {
              text,
              dismiss,
              get parts() {
                return JSON.parse(parts);
              },
            },
          ]
        : [];
    };
    const listed = (this.#outbox?.rejected ?? []).flatMap(({ id, patches }) =>
      patches
        .filter(
          ({ table, key }) =>
            table === MESSAGES && key.conversation_id === this.#conversation,
        )
        .flatMap(({ key, values }) =>
          messageOf(key.id, values, () => this.#outbox?.dismiss(id)),
        ),
    );
    const unlisted = [...this.#unlisted].flatMap((patches) =>
      patches.flatMap(({ id, values }) =>
        messageOf(id, values, () => {
          this.#unlisted.delete(patches);
          this.#onChange();
        }),
      ),
    );
    return [...listed, ...unlisted];
  }
}
