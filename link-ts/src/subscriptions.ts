import { type SubscriptionCoreEvent, withNamespace } from "./core.js";
import { guarded, KalamError } from "./errors.js";
import type { Host } from "./host.js";
import { LiveQuery } from "./live.js";
import { qualified } from "./statements.js";
import type {
  LiveOptions,
  Row,
  SubscribeOptions,
  SubscriptionEvent,
  SubscriptionInfo,
} from "./types.js";
import {
  exactEvent,
  RowReader,
  toParams,
  type ValueOptions,
} from "./values.js";

/** What subscriptions need of their client. */
export interface SubscriptionsOwner {
  values: ValueOptions;
  namespace: string | undefined;
  /** Calls now, or as soon as there is a host. */
  withHost(use: (host: Host) => void): void;
  host(): Host | undefined;
  /** There is one less. */
  onEnded(): void;
}

interface Entry {
  info: Omit<SubscriptionInfo, "lastSeqId">;
  take(event: SubscriptionCoreEvent, json: string): void;
  /** Why the client has given up; none once it has found the server after all. */
  setFailure(error: KalamError | undefined): void;
  /** Why nothing comes before the application connects. */
  setStopped(error: KalamError): void;
  /** Whether somebody waits for its first rows. */
  isLoading(): boolean;
  /** Tells whoever reads it that nothing more will come. */
  close(): void;
  /** Stops listening to its signal. */
  release(): void;
}

/** The subscriptions of one client, by id. */
export class Subscriptions {
  readonly #owner: SubscriptionsOwner;
  readonly #entries = new Map<string, Entry>();
  #number = 0;

  constructor(owner: SubscriptionsOwner) {
    this.#owner = owner;
  }

  /** Begins one whose events are wanted. `close` is called when the application ends it. */
  async events<T>(
    sql: string,
    callback: (event: SubscriptionEvent<T>) => void,
    options: SubscribeOptions,
    close: () => void = () => {},
  ): Promise<string> {
    options.signal?.throwIfAborted();
    const params = toParams(options.params);
    const reader = new EventReader<T>(this.#owner.values);
    const entry = this.#enter(sql, options.signal, {
      take: (event, json) => {
        const told = reader.read(event, json);
        if (told) guarded(() => callback(told));
      },
      setFailure: (error) => {
        if (!error) return;
        // It is told to be over: the next connection must not begin it again.
        this.end(entry.id);
        guarded(() => callback(ending(entry.id, error)));
      },
      // It is not over, and its callback has no other word for that than `offline`.
      setStopped: () => {},
      isLoading: () => false,
      close,
    });
    this.#begin(entry, (host) =>
      host.run((link) =>
        link.subscribe(
          entry.id,
          this.#qualified(sql),
          params,
          options.batchSize ?? options.batch_size,
          options.lastRows ?? options.last_rows,
          options.from,
        ),
      ),
    );
    return entry.id;
  }

  /** Begins one whose rows are wanted. */
  live<T>(
    sql: string,
    params: readonly unknown[] | undefined,
    options: LiveOptions,
  ): LiveQuery<T> {
    const cells = toParams(params);
    const entry = this.#enter(sql, options.signal, {
      take: (event, json) => {
        query.take(event, json);
        if (event.type === "resync")
          guarded(() => options.onResync?.(event.reason));
      },
      setFailure: (error) => query.setFailure(error),
      setStopped: (error) => query.setFailure(error),
      isLoading: () => query.status === "loading",
      close: () => query.close(),
    });
    const query = new LiveQuery<T>(entry.id, sql, {
      values: this.#owner.values,
      close: (id) => this.end(id),
    });
    if (options.signal?.aborted) {
      query.close();
      return query;
    }
    this.#begin(entry, (host) =>
      host.run((link) =>
        link.live(entry.id, this.#qualified(sql), cells, options.batchSize),
      ),
    );
    return query;
  }

  #qualified(sql: string): string {
    return withNamespace(sql, qualified("", this.#owner.namespace));
  }

  end(id: string): void {
    const entry = this.#forget(id);
    if (!entry) return;
    this.#owner.host()?.run((link) => link.unsubscribe(id));
    entry.close();
    this.#owner.onEnded();
  }

  #forget(id: string): Entry | undefined {
    const entry = this.#entries.get(id);
    entry?.release();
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

  names(table: string): boolean {
    const plain = (text: string) => text.toLowerCase().replaceAll('"', "");
    return [...this.#entries.values()].some(({ info }) => {
      const sql = plain(info.sql);
      const at = sql.search(/\bfrom\b/);
      const [name = ""] = sql
        .slice(at + 4)
        .trim()
        .split(/[\s,;)]/, 1);
      return plain(qualified(name, this.#owner.namespace)) === plain(table);
    });
  }

  /** Passes on what the core says. */
  take(event: SubscriptionCoreEvent, json: string): void {
    const entry = this.#entries.get(event.id);
    if (!entry) return;
    entry.take(event, json);
    if (event.type !== "ended" || !this.#forget(event.id)) return;
    // The core keeps the rows of one that the server ended until it is told this.
    this.#owner.host()?.run((link) => link.unsubscribe(event.id));
    this.#owner.onEnded();
  }

  /** Says why the client has given up, or that it has found the server after all. Live queries are kept in either case. */
  setFailure(error: KalamError | undefined): void {
    // Who hears it may begin another.
    for (const entry of [...this.#entries.values()]) entry.setFailure(error);
  }

  /** Says why nothing comes before the application connects. All of them are kept. */
  setStopped(error: KalamError): void {
    for (const entry of [...this.#entries.values()]) entry.setStopped(error);
  }

  /** Tells those who wait for first rows why none come. Rows that are there stay, as in any time without a network. */
  failLoading(error: KalamError): void {
    for (const entry of [...this.#entries.values()])
      if (entry.isLoading()) entry.setStopped(error);
  }

  /** The core is gone, and with it all of them. */
  lose(error: KalamError): void {
    for (const id of [...this.#entries.keys()])
      this.#forget(id)?.setFailure(error);
  }

  #enter(
    sql: string,
    signal: AbortSignal | undefined,
    handlers: Omit<Entry, "info" | "release">,
  ): Entry & { id: string } {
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

  #begin(entry: { id: string }, tell: (host: Host) => void): void {
    this.#owner.withHost((host) => {
      // It may have ended before there was a host.
      if (this.#entries.has(entry.id)) tell(host);
    });
  }
}

/** The event that ends a subscription. */
function ending(subscription_id: string, error: KalamError) {
  const { code, message } = error;
  return { type: "error", subscription_id, code, message, error } as const;
}

/** Turns what the core says into events with values. */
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
        const { id: _, others, ...ack } = event;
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
        return ending(subscription_id, new KalamError(event));
      case "rows":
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
