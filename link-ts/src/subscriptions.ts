// Tracks a client's subscriptions and live queries, and routes the core's events to them.

import { checkSql, invalid, qualified } from "./build-statements.js";
import {
  type Link,
  type SubscriptionCoreEvent,
  withNamespace,
} from "./core.js";
import type { Host } from "./core-host.js";
import { guarded, KalamError } from "./errors.js";
import { closed, LiveQuery } from "./live-query.js";
import type {
  LiveOptions,
  Row,
  SubscribeOptions,
  SubscriptionEvent,
  SubscriptionInfo,
} from "./types.js";
import {
  type Column,
  exactEvent,
  RowReader,
  toParams,
  type ValueOptions,
  withJsonCasts,
} from "./values.js";

/** The parts of the client that subscriptions use. */
export interface SubscriptionsOwner {
  values: ValueOptions;
  namespace: string | undefined;
  /** Calls `use` as soon as the core is loaded. */
  withHost(use: (host: Host) => void): void;
  host(): Host | undefined;
  /** Called after a subscription has been removed. */
  onEnded(): void;
}

/** The expiry of a STREAM table's rows, as an acknowledgement describes it. */
export type StreamExpiry = NonNullable<
  Extract<SubscriptionCoreEvent, { type: "subscription_ack" }>["expiry"]
>;

/** The replacement for parts of a live query in an offline client. */
export interface OfflineQueries {
  start(
    link: Link,
    id: string,
    sql: string,
    params: string | undefined,
    options: LiveOptions<never>,
  ): void;
  end(id: string): void;
  /** Converts a row that has patches. */
  convert(row: Row, columns: readonly Column[]): Row;
}

/** The options of a live query that belongs to a store. */
export interface OwnedLiveOptions<T> extends LiveOptions<T> {
  /** Called when the client closes the query, as `unsubscribeAll` does, but not after the query's own `close`. */
  onClosed?: (error: KalamError) => void;
}

/** A registered subscription or live query. */
interface Entry {
  info: Omit<SubscriptionInfo, "lastSeqId">;
  handleEvent(event: SubscriptionCoreEvent, json: string): void;
  /** Sets the error that made the client give up, or clears it after a reconnect. */
  setFailure(error: KalamError | undefined): void;
  /** Reports an error that pauses the subscription until the client is connected again. */
  setStopped(error: KalamError): void;
  /** Returns whether the initial snapshot is still pending. */
  isLoading(): boolean;
  /** Returns whether the subscription stays open if it does not fit the schema. */
  waitsForSchema(): boolean;
  /** Notifies the reader that no more events will arrive. */
  close(): void;
  /** Removes the abort listener. */
  release(): void;
}

/** The subscriptions of one client, by id. */
export class Subscriptions {
  readonly #owner: SubscriptionsOwner;
  readonly #entries = new Map<string, Entry>();
  #number = 0;
  offline: OfflineQueries | undefined;

  constructor(owner: SubscriptionsOwner) {
    this.#owner = owner;
  }

  /** Starts an event subscription and returns its id. `close` is called when the application unsubscribes. */
  async events<T>(
    sql: string,
    callback: (event: SubscriptionEvent<T>, expiry?: StreamExpiry) => void,
    options: SubscribeOptions,
    close: () => void = () => {},
  ): Promise<string> {
    options.signal?.throwIfAborted();
    const params = toParams(options.params, sql);
    const text = withJsonCasts(sql, options.params);
    const reader = new EventReader<T>(this.#owner.values);
    const entry = this.#register(sql, options.signal, {
      handleEvent: (event, json) => {
        const converted = reader.read(event, json);
        const expiry = event.type === "subscription_ack" && event.expiry;
        if (converted) guarded(() => callback(converted, expiry || undefined));
      },
      setFailure: (error) => {
        if (!error) return;
        // The callback receives a final error, so the next connection must not restart the subscription.
        this.end(entry.id);
        guarded(() => callback(errorEvent(entry.id, error)));
      },
      // The subscription is only paused, which the `offline` event has already reported.
      setStopped: () => {},
      isLoading: () => false,
      waitsForSchema: () => false,
      close,
    });
    this.#begin(entry, (host) =>
      host.run((link) =>
        link.subscribe(
          entry.id,
          this.#qualified(text),
          params,
          options.batchSize ?? options.batch_size,
          options.lastRows,
          options.from,
        ),
      ),
    );
    return entry.id;
  }

  /** Starts a live query. */
  live<T>(
    sql: string,
    params: readonly unknown[] | undefined,
    options: OwnedLiveOptions<T>,
  ): LiveQuery<T> {
    const { offline } = this;
    if (options.optimistic && !offline)
      throw invalid("`optimistic` needs a client from `kalam-link/offline`");
    const cells = toParams(params, sql);
    const text = withJsonCasts(sql, params);
    const entry = this.#register(sql, options.signal, {
      handleEvent: (event, json) => {
        query.handleEvent(event, json);
        if (event.type === "resync")
          guarded(() => options.onResync?.(event.reason));
      },
      setFailure: (error) => query.setFailure(error),
      setStopped: (error) => query.setFailure(error),
      isLoading: () => query.status === "loading",
      waitsForSchema: () => query.waitsForSchema,
      close: () => {
        if (query.isClosed) return;
        query.close();
        options.onClosed?.(closed());
      },
    });
    const query = new LiveQuery<T>(entry.id, sql, {
      values: this.#owner.values,
      close: (id) => this.end(id),
      convertPatched: offline?.convert,
    });
    if (options.signal?.aborted) {
      query.close();
      return query;
    }
    this.#begin(entry, (host) =>
      host.run((link) =>
        offline
          ? offline.start(
              link,
              entry.id,
              this.#qualified(text),
              cells,
              options as LiveOptions<never>,
            )
          : link.live(
              entry.id,
              this.#qualified(text),
              cells,
              options.batchSize,
            ),
      ),
    );
    return query;
  }

  #qualified(sql: string): string {
    return withNamespace(sql, qualified("", this.#owner.namespace));
  }

  end(id: string): void {
    const entry = this.#unregister(id);
    if (!entry) return;
    this.#owner.host()?.run((link) => link.unsubscribe(id));
    entry.close();
    this.#owner.onEnded();
  }

  #unregister(id: string): Entry | undefined {
    const entry = this.#entries.get(id);
    entry?.release();
    this.offline?.end(id);
    this.#entries.delete(id);
    return entry;
  }

  get size(): number {
    return this.#entries.size;
  }

  list(): SubscriptionInfo[] {
    const host = this.#owner.host();
    return [...this.#entries.values()].map(({ info }) => ({
      ...info,
      lastSeqId: host?.resumePoint(info.id),
    }));
  }

  selectsFrom(table: string): boolean {
    const plain = (text: string) => text.toLowerCase().replaceAll('"', "");
    return [...this.#entries.values()].some(({ info }) =>
      [...plain(info.sql).matchAll(/\b(?:from|join)\b\s*([^\s,;()]*)/g)].some(
        ([, name = ""]) =>
          plain(qualified(name, this.#owner.namespace)) === plain(table),
      ),
    );
  }

  /** Routes an event from the core to its subscription. */
  handleEvent(received: SubscriptionCoreEvent, json: string): void {
    const entry = this.#entries.get(received.id);
    if (!entry) return;
    const event: SubscriptionCoreEvent =
      received.type === "suspended" && !entry.waitsForSchema()
        ? { ...received, type: "ended" }
        : received;
    entry.handleEvent(event, json);
    if (event.type !== "ended" || !this.#unregister(event.id)) return;
    // When the server closes a subscription, the core keeps its rows until it is unsubscribed.
    this.#owner.host()?.run((link) => link.unsubscribe(event.id));
    this.#owner.onEnded();
  }

  /** Reports that the client has given up, or clears the error after a reconnect. Live queries stay registered. */
  setFailure(error: KalamError | undefined): void {
    // Iterate over a copy, because a listener may subscribe again.
    for (const entry of [...this.#entries.values()]) entry.setFailure(error);
  }

  /** Reports an error that lasts until the application calls `connect()`. All subscriptions stay registered. */
  setStopped(error: KalamError): void {
    for (const entry of [...this.#entries.values()]) entry.setStopped(error);
  }

  /** Fails the live queries that are still loading. The others keep their rows, as they do while offline. */
  failLoading(error: KalamError): void {
    // Without a network, an `auth` function throws. An offline client's queries then show what the device has.
    if (this.offline) return;
    for (const entry of [...this.#entries.values()])
      if (entry.isLoading()) entry.setStopped(error);
  }

  /** Fails and removes all subscriptions after the core has crashed. */
  failAll(error: KalamError): void {
    for (const id of [...this.#entries.keys()])
      this.#unregister(id)?.setFailure(error);
  }

  #register(
    sql: string,
    signal: AbortSignal | undefined,
    handlers: Omit<Entry, "info" | "release">,
  ): Entry & { id: string } {
    checkSql(sql);
    this.#number += 1;
    const id = `s${this.#number}`;
    const end = () => this.end(id);
    signal?.addEventListener("abort", end, { once: true });
    const entry = {
      id,
      info: { id, sql, createdAt: new Date() },
      release: () => signal?.removeEventListener("abort", end),
      ...handlers,
    };
    this.#entries.set(id, entry);
    return entry;
  }

  #begin(entry: { id: string }, start: (host: Host) => void): void {
    this.#owner.withHost((host) => {
      // The subscription may have been closed while the core was loading.
      if (this.#entries.has(entry.id)) start(host);
    });
  }
}

/** Builds the final `error` event of a subscription. */
function errorEvent(subscription_id: string, error: KalamError) {
  const { code, message } = error;
  return { type: "error", subscription_id, code, message, error } as const;
}

/** A converter from core events to public events with JavaScript values. */
class EventReader<T> {
  readonly #values: ValueOptions;
  #rows: RowReader;

  constructor(values: ValueOptions) {
    this.#values = values;
    this.#rows = new RowReader([], values);
  }

  read(
    parsed: SubscriptionCoreEvent,
    json: string,
  ): SubscriptionEvent<T> | undefined {
    const event = exactEvent(parsed, json, this.#rows);
    const { id: subscription_id } = event;
    switch (event.type) {
      case "subscription_ack": {
        const { id: _, expiry: __, others, ...ack } = event;
        this.#rows = new RowReader([...ack.schema, ...others], this.#values);
        return { ...ack, subscription_id };
      }
      case "initial_data_batch":
        return {
          type: event.type,
          subscription_id,
          rows: this.#convert(event.rows),
          batch_control: event.batch_control,
        };
      case "change": {
        const { id: _, rows, old_values, ...change } = event;
        return {
          ...change,
          subscription_id,
          ...(rows && { rows: this.#convert(rows) }),
          ...(old_values && { old_values: this.#convert(old_values) }),
        };
      }
      case "live":
      case "offline":
        return { type: event.type, subscription_id };
      case "resync":
        return { type: event.type, subscription_id, reason: event.reason };
      case "ended":
        return errorEvent(subscription_id, new KalamError(event));
      case "rows":
      case "suspended":
        return undefined;
      default:
        event satisfies never;
        return undefined;
    }
  }

  #convert(rows: Row[]): T[] {
    for (const row of rows) this.#rows.convert(row);
    return rows as T[];
  }
}
