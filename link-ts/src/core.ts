// Loads the core (the Rust protocol state machine, compiled to WebAssembly) and declares the events that it emits.
import {
  enclosable,
  Failover,
  initConverted,
  initSync,
  isIdempotentWrite,
  isOrdered,
  isRepeatable,
  Link,
  Login,
  renumbered,
  resendDelay,
  retryDelay,
  statementBounds,
  TokenMachine,
  TokenNeed,
  TokenStep,
  WriteQueue,
  websocketUrl,
  withNamespace,
} from "../wasm/kalam_link_wasm.js";
import { KalamError, type KalamErrorInit } from "./errors.js";
import type { Envelope } from "./http.js";
import type { BatchControl, Field, LiveStatus, Row } from "./types.js";
import type { Column } from "./values.js";

export {
  enclosable,
  Failover,
  isIdempotentWrite,
  isOrdered,
  isRepeatable,
  Link,
  Login,
  renumbered,
  resendDelay,
  retryDelay,
  statementBounds,
  TokenMachine,
  TokenNeed,
  TokenStep,
  WriteQueue,
  websocketUrl,
  withNamespace,
};

/** A platform's way to obtain the WebAssembly module, or the exports of its conversion to JavaScript. */
export type LoadModule = () => Promise<
  WebAssembly.Module | { createExports: unknown }
>;

/** Matches the errors with which Chromium, Firefox and Safari block WebAssembly under a Content-Security-Policy. */
const BLOCKED = /\bCSP\b|Content.Security.Policy/i;

let loading: Promise<void> | undefined;

/** Initializes the core, which {@link Link} requires. All clients in a process share one instance. */
export function loadCore(load: LoadModule): Promise<void> {
  loading ??= load()
    .then((module) => {
      if ("createExports" in module) initConverted(module);
      else initSync({ module });
    })
    .catch((cause) => {
      loading = undefined;
      throw new KalamError({
        code: "UNSUPPORTED",
        message: `cannot load WebAssembly: ${String(cause)}`,
        hint: BLOCKED.test(String(cause))
          ? "a Content-Security-Policy must have 'wasm-unsafe-eval' in `script-src`, or the site must serve the converted core from kalam-link/dist"
          : undefined,
        cause,
      });
    });
  return loading;
}

/** Returns whether the core has trapped. `WebAssembly.RuntimeError` is not defined in every runtime. */
export function isTrap(error: unknown): boolean {
  return (error as Error | undefined)?.name === "RuntimeError";
}

/**
 * An edit to an array of rows: 0 removes the row at the index, 1 inserts before it, and 2 replaces it. 3 replaces some
 * of its values, and appends to others.
 */
export type Edit =
  | [0, number]
  | [1, number, Row]
  | [2, number, Row]
  | [3, number, Row, Record<string, string>];

/** An event from the core, serialized by `link-wasm/src/events.rs`. */
export type CoreEvent =
  | { type: "connected"; user: string; role: string }
  | { type: "disconnected"; message: string; retry_at?: number }
  | { type: "failed"; code: string; message: string }
  | { type: "refused"; code: string; message: string }
  /** The highest complete `sync`. */
  | { type: "synced"; number: number }
  /** An event of offline mode, which `offline/events.ts` declares. */
  | { type: "outbox" }
  /** The response to a statement sent over the WebSocket. It is empty if the connection was lost. */
  | {
      type: "answer";
      number: number;
      envelope?: Omit<SocketResponse, "text">;
      refusal?: string;
    }
  | SubscriptionCoreEvent;

/** The response to a statement sent over the WebSocket. */
export interface SocketResponse extends Envelope {
  /** The state of the statement's interactive transaction, if it belongs to one. */
  transaction?: "open" | "failed" | "closed";
}

/** A core event that belongs to the subscription `id`. */
export type SubscriptionCoreEvent = { id: string } & (
  | {
      type: "subscription_ack";
      resumed: boolean;
      schema: Field[];
      /** Primary key and ORDER BY columns that the query did not select. Every row includes them too. */
      others: Column[];
      total_rows: number;
      limit?: number;
      ttl_ms?: number;
      /** For a STREAM table: the primary key, and the oldest `_seq` that had not expired at the acknowledgement. */
      expiry?: { key: string[]; seq: number };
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
  | ({ type: "suspended" | "ended"; retryable: boolean } & Pick<
      KalamErrorInit,
      "code" | "message" | "hint" | "position" | "request_id"
    >)
  | {
      type: "rows";
      status: LiveStatus;
      edits?: Edit[];
      reset?: Row[];
    }
);
