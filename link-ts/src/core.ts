// The core as it comes out of Rust: loading it once, and the events that it tells.
import {
  enclosable,
  initSync,
  Link,
  refreshAt,
  renumbered,
  statementBounds,
  websocketUrl,
  withNamespace,
} from "../wasm/kalam_link_wasm.js";
import { KalamError } from "./errors.js";
import type { Envelope } from "./http.js";
import type { BatchControl, Field, LiveStatus, Row } from "./types.js";
import type { Column } from "./values.js";

export {
  enclosable,
  Link,
  refreshAt,
  renumbered,
  statementBounds,
  websocketUrl,
  withNamespace,
};

/** How a platform gets the module. */
export type LoadModule = () => Promise<WebAssembly.Module>;

let loading: Promise<void> | undefined;

/** Makes {@link Link} usable. All clients of a program share one module. */
export function loadCore(load: LoadModule): Promise<void> {
  loading ??= load()
    .then((module) => {
      initSync({ module });
    })
    .catch((cause) => {
      loading = undefined;
      throw new KalamError({
        code: "UNSUPPORTED",
        message: `WebAssembly does not run here: ${String(cause)}`,
        hint: "a Content-Security-Policy must have 'wasm-unsafe-eval' in `script-src`",
        cause,
      });
    });
  return loading;
}

/** An edit of an array of rows: remove, insert before, replace. */
export type Edit = [0, number] | [1, number, Row] | [2, number, Row];

/** What the core tells; written by `link-wasm/src/events.rs`. */
export type CoreEvent =
  | { type: "connected"; user: string; role: string }
  | { type: "disconnected"; message: string; retry_at?: number }
  | { type: "failed"; code: string; message: string }
  | { type: "refused"; code: string; message: string }
  /** To a statement over the socket; empty if the connection was lost. */
  | {
      type: "answer";
      number: number;
      envelope?: SocketAnswer;
      refusal?: string;
    }
  | SubscriptionCoreEvent;

export type SocketAnswer = Omit<Envelope, "text">;

export type SubscriptionCoreEvent = { id: string } & (
  | {
      type: "subscription_ack";
      resumed: boolean;
      schema: Field[];
      /** Columns of the key and of ORDER BY that were not selected: they are in every row too. */
      others: Column[];
      total_rows: number;
      limit?: number;
      ttl_ms?: number;
      batch_control: BatchControl;
    }
  | { type: "initial_data_batch"; rows: Row[]; batch_control: BatchControl }
  | {
      type: "change";
      change_type: "insert" | "update" | "delete";
      rows?: Row[];
      old_values?: Row[];
      seq?: number;
      old_seq?: number;
      reason?: string;
    }
  | { type: "live" }
  | { type: "offline" }
  | { type: "resync"; reason: string }
  | { type: "ended"; code: string; message: string; retryable: boolean }
  | {
      type: "rows";
      status: LiveStatus;
      edits?: Edit[];
      reset?: Row[];
    }
);
