// The live list of a conversation's branches, which gives each message its versions.
import type { KalamClient, LiveQuery } from "kalam-link";
import { BRANCH_MESSAGES, type MessageRow } from "./rows.js";

/** A version of a message. The current one has no `branch`. */
export interface Version {
  branch?: string;
  position: bigint | string;
  /** The number of the branch's rows. */
  length?: number;
}

type BranchRow = Required<Version> & { parent: bigint | string };

export class BranchList {
  readonly #client: KalamClient;
  readonly #id: string;
  readonly #onChange: () => void;
  #query: LiveQuery<BranchRow> | undefined;

  constructor(client: KalamClient, id: string, onChange: () => void) {
    this.#client = client;
    this.#id = id;
    this.#onChange = onChange;
  }

  get error(): Error | undefined {
    return this.#query?.error;
  }

  open(): void {
    this.#query = this.#client.live<BranchRow>(
      `SELECT branch, parent, min(position) AS position, count(*)::INT AS length FROM ${BRANCH_MESSAGES} WHERE conversation_id = $1 GROUP BY branch, parent`,
      [this.#id],
    );
    this.#query.onRows(this.#onChange);
  }

  close(): void {
    this.#query?.close();
    this.#query = undefined;
  }

  /** Returns the versions of a row, oldest first. `parent` is the position of its predecessor, or 0 if it has none. */
  versionsOf({ position }: MessageRow, parent: unknown): Version[] {
    // The two live queries can differ for a moment, so a branch may be the current version.
    const others = (this.#query?.rows ?? []).filter(
      (one) =>
        `${one.parent}` === `${parent}` && `${one.position}` !== `${position}`,
    );
    return [...others, { position }].sort((a, b) =>
      Number(BigInt(a.position) - BigInt(b.position)),
    );
  }
}
