// One live query of a list. It reads ahead, so it can have rows that the list does not show yet.
import type { LiveEdit, LiveQuery } from "kalam-link";

/** The rows between two values of the sort column. A range starts where the previous range of its side ends. */
export class ListRange<T> {
  readonly query: LiveQuery<T>;
  /** The last value of the sort column in this range, or `undefined` if the range extends to the end of the list. */
  readonly last: unknown;
  /** Whether the range grows towards the start of the list, so that its hidden rows come first. */
  readonly #isBackward: boolean;
  /** The rows that `#hidden` refers to. Those of the query can be newer, until its listeners are called. */
  #rows: readonly T[];
  #hidden: number;

  /** Creates a range whose rows are all hidden. `query` must have loaded. */
  constructor(
    query: LiveQuery<T>,
    last: unknown,
    isBackward: boolean,
    onChange: () => void,
  ) {
    this.query = query;
    this.last = last;
    this.#isBackward = isBackward;
    this.#rows = query.rows;
    this.#hidden = query.rows.length;
    query.onEdits((edits) => {
      this.#apply(edits);
      onChange();
    });
  }

  /** The rows that the list shows, in its order. */
  get rows(): readonly T[] {
    return this.#isBackward
      ? this.#rows.slice(this.#hidden)
      : this.#rows.slice(0, this.#rows.length - this.#hidden);
  }

  get hasHidden(): boolean {
    return this.#hidden > 0;
  }

  /** Shows up to `count` more rows, and returns their number. */
  reveal(count: number): number {
    const revealed = Math.min(count, this.#hidden);
    this.#hidden -= revealed;
    return revealed;
  }

  /** Keeps the same rows hidden. It counts positions, because only the server can compare values. */
  #apply(edits: readonly LiveEdit<T>[]): void {
    let length = this.#rows.length;
    for (const edit of edits) {
      if (edit.kind === "replace") continue;
      if (edit.kind === "reset") {
        const shown = length - this.#hidden;
        length = edit.rows.length;
        if (this.#hidden > 0) this.#hidden = Math.max(0, length - shown);
        continue;
      }
      const change = edit.kind === "insert" ? 1 : -1;
      const otherRows = Math.min(length, length + change);
      const rowsFurtherOut = this.#isBackward
        ? edit.index
        : otherRows - edit.index;
      if (rowsFurtherOut < this.#hidden) this.#hidden += change;
      length += change;
    }
    this.#rows = this.query.rows;
  }
}
