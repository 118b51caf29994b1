// Checks that a device's traffic is proportional to the content that it needs.
import { expect } from "vitest";
import type { MessageRow } from "../../../src/ai/rows.js";
import type { Device } from "./device.js";

const FACTOR = 4;
/** The allowance of one action for sign-ins, statements and the columns without content. */
const ACTION_BYTES = 200_000;

const sum = (numbers: Iterable<number>) =>
  [...numbers].reduce((total, one) => total + one, 0);

export class Traffic {
  /** The size of each version of a row at the last check. */
  #versions = new Map<string, number>();
  /** The size of every message so far. A page or its cached initial messages can have any of them. */
  readonly #messages = new Map<string, number>();
  readonly #counters = new Map<Device, { bytes: number; loads: number }>();

  /** Compares the traffic since the last check with the rows that have changed, or with all if the device has loaded a page. */
  check(rows: readonly MessageRow[], devices: readonly Device[]): void {
    const before = this.#versions;
    this.#versions = new Map();
    for (const { id, request_id, parts } of rows) {
      this.#versions.set(`${id} ${request_id} ${parts}`, parts.length);
      this.#messages.set(id, parts.length);
    }
    const changed = sum(
      [...before, ...this.#versions]
        .filter(([key]) => before.has(key) !== this.#versions.has(key))
        .map(([, size]) => size),
    );
    for (const device of devices) {
      const { bytes, loads } = device;
      const old = this.#counters.get(device) ?? { bytes: 0, loads: 0 };
      this.#counters.set(device, { bytes, loads });
      const content =
        loads > old.loads ? sum(this.#messages.values()) : changed;
      expect(
        bytes - old.bytes,
        `the traffic of the ${device.name} is proportional to the content`,
      ).toBeLessThan(FACTOR * content + ACTION_BYTES);
    }
  }
}
