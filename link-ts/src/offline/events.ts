// The events of offline mode, which `link-wasm/src/driver/offline.rs` encodes.
import type { Envelope } from "../http.js";

/** An error, in the form in which the server sends it. */
export type ErrorJson = NonNullable<Envelope["error"]>;

/** A change in the state of a write. `detail` is JSON text: see `WriteState` in the core. */
export interface WriteEvent {
  kind: "failed" | "pending" | "committed" | "rejected" | "dismissed";
  write: string;
  detail: string;
}

export type OfflineEvent =
  | WriteEvent
  | { kind: "scan"; prefix: string }
  | {
      kind: "commit";
      expected: [string, string | null][];
      puts: [string, string][];
      deletes: string[];
    }
  | { kind: "send"; body: string }
  | { kind: "announce" | "opened" }
  | { kind: "delay" | "closed"; error?: ErrorJson }
  | { kind: "error" | "erase_failed"; error: ErrorJson };
