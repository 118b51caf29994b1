// Performs the I/O of offline mode: storage requests, batches and announcements to other tabs.
import {
  IndexedDbStorage,
  type Link,
  Tabs,
} from "../../wasm/offline/kalam_link_wasm.js";
import type { SessionProvider } from "../auth.js";
import { invalid } from "../build-statements.js";
import type { ClientParts } from "../client.js";
import { TokenNeed } from "../core.js";
import { guarded, KalamError } from "../errors.js";
import { toError } from "../http.js";
import { pendingRows } from "../pending-rows.js";
import type { Platform } from "../platform.js";
import { newRequestId } from "../request-id.js";
import { WriteAttempts } from "../resend.js";
import type { Row } from "../types.js";
import { WRITES_PATH } from "../write-queues.js";
import {
  dropResults,
  followAfterClose,
  logFailure,
  storageName,
} from "./device-data.js";
import type { OfflineEvent } from "./events.js";
import { Deferred, fullName, StoredOutbox } from "./outbox.js";
import { decodeValues, mapCells, normalize } from "./patch-values.js";
import type { OfflineOptions, OfflineStorage } from "./types.js";

const DAY_MS = 86_400_000;

/** The time after which a batch is abandoned and sent again. It is longer than the server's default statement timeout. */
const BATCH_TIMEOUT_MS = 120_000;

/** The driver of one offline client. */
export class OfflineDriver {
  readonly outbox: StoredOutbox;
  /** Resolves when the stored writes have been read. */
  readonly opened = new Deferred<void>();
  /** Resolves when the core has closed the storage, with the error if the application did not ask for that. */
  readonly closed = new Deferred<KalamError | undefined>();
  readonly #options: OfflineOptions;
  readonly #parts: ClientParts;
  readonly #name: string;
  readonly #maps = new Map<string, (row: Row) => Row | undefined>();
  /** The functions that remove the driver's listeners. */
  readonly #cleanups: (() => void)[] = [];
  #database: Promise<IndexedDbStorage> | undefined;
  #tabs: Tabs | undefined;
  #batch: AbortController | undefined;
  #erasure: Deferred<void> | undefined;

  constructor(options: OfflineOptions, parts: ClientParts) {
    this.#options = options;
    this.#parts = parts;
    this.#name = storageName(options.name, options.user);
    this.outbox = new StoredOutbox(
      (call) => this.#run(call),
      options,
      parts.values,
    );
    parts.subscriptions.offline = {
      start: (
        link,
        id,
        sql,
        params,
        { batchSize, persist = true, optimistic },
      ) => {
        if (optimistic?.map) this.#maps.set(id, optimistic.map as never);
        const table =
          optimistic && fullName(optimistic.table, options.namespace);
        (link as Link).liveOffline(id, sql, params, batchSize, persist, table);
      },
      end: (id) => this.#maps.delete(id),
      convert: (cells, columns) => {
        const row = decodeValues(
          normalize(cells, columns, parts.values),
          columns,
          parts.values,
        );
        pendingRows().add(row);
        return row;
      },
    };
  }

  /** Opens the storage. The WebSocket stays open from now on, because its state tells the outbox when to retry. */
  open({ watchAppState }: Platform): void {
    const { connection } = this.#parts;
    const {
      name,
      user,
      cacheBytes = 50_000_000,
      cacheDays = 30,
    } = this.#options;
    // A user who never returns cannot expire their own results.
    if (!this.#options.storage)
      dropResults(
        (app, owner) => app === name && owner !== user,
        Date.now() - cacheDays * DAY_MS,
      );
    connection.onCoreEvent.add((event) => {
      if (event.type === "outbox") this.#handleEvent(event as never);
    });
    // The core must know its user before it connects.
    connection.withHost((host) =>
      host.run((link) => {
        // React Native has neither tabs nor `BroadcastChannel`.
        if (typeof BroadcastChannel !== "undefined")
          this.#tabs = new Tabs(this.#name, () =>
            this.#run((link) => link.announced()),
          );
        if (
          !(link as Link).openOffline(
            user,
            newRequestId(),
            cacheBytes,
            cacheDays * DAY_MS,
            this,
          )
        )
          this.#close(invalid("`user` is not a user name"));
      }),
    );
    let wasConnected = false;
    const release = connection.hold((failure) => {
      // The batch has probably been lost with the connection.
      if (wasConnected && !connection.isConnected) this.#batch?.abort();
      wasConnected = connection.isConnected;
      if (failure && !connection.host) this.#close(failure);
      if (failure?.code === "INVALID_CREDENTIALS")
        this.#run((link) => link.forgetResults());
    });
    this.#cleanups.push(release);
    this.#listen("online", (link) => link.retry());
    this.#listen("visibilitychange", (link) => link.save());
    if (watchAppState)
      this.#cleanups.push(
        watchAppState(() => this.#run((link) => link.save())),
      );
  }

  close(): void {
    this.#run((link) => link.closeOffline());
  }

  async erase(discardsPending: boolean): Promise<void> {
    this.#erasure ??= new Deferred();
    const { promise } = this.#erasure;
    this.#run((link) => link.erase(discardsPending));
    const error = await Promise.race([promise, this.closed.promise]);
    if (error) throw error;
  }

  // The core calls the next two methods, which therefore must not call it.

  hasMap(id: string): boolean {
    return this.#maps.has(id);
  }

  map(id: string, row: string, columns: string): string | undefined {
    let mapped: Row | undefined;
    guarded(() => {
      mapped = mapCells(
        JSON.parse(row),
        JSON.parse(columns),
        this.#parts.values,
        this.#maps.get(id) as never,
      );
    });
    return JSON.stringify(mapped);
  }

  #run(call: (link: Link) => void): void {
    this.#parts.connection.host?.run(call as never);
  }

  #listen(type: string, call: (link: Link) => void): void {
    const listener = () => this.#run(call);
    globalThis.addEventListener?.(type, listener);
    this.#cleanups.push(() => globalThis.removeEventListener?.(type, listener));
  }

  /** Deletes the results when the session of `auth` has ended, and everything when it has deleted the account. */
  #followSession(): void {
    const session = this.#options.auth as Partial<SessionProvider> | undefined;
    if (!session?.onChange) return;
    const check = () => {
      if (session.isDeleted?.())
        this.erase(true).catch((error) => this.#parts.connection.report(error));
      else if (!session.isSignedIn?.())
        this.#run((link) => link.forgetResults());
    };
    this.#cleanups.push(session.onChange(check));
    const { storage } = this.#options;
    // A session finds the IndexedDB databases of closed clients by itself.
    if (storage)
      followAfterClose(
        session as SessionProvider,
        storage,
        this.closed.promise,
      ).catch(logFailure);
    check();
  }

  #handleEvent(event: OfflineEvent): void {
    switch (event.kind) {
      case "scan":
        void this.#store(async (storage) => {
          const entries = (await storage.scan(event.prefix)).flat();
          return (link) => link.scanned(entries);
        });
        break;
      case "commit":
        void this.#store(async (storage) => {
          const wasExpected = await storage.commit(
            event.expected,
            event.puts,
            event.deletes,
          );
          return (link) => link.committed(wasExpected);
        });
        break;
      case "send":
        void this.#send(event.body);
        break;
      case "announce":
        this.#tabs?.announce();
        break;
      case "opened":
        this.outbox
          .recover()
          .catch((error) => this.#parts.connection.report(error));
        this.#followSession();
        this.opened.resolve();
        break;
      case "delay":
        this.outbox.setError(event.error && toError(event.error));
        break;
      case "error":
        this.#parts.connection.report(toError(event.error));
        break;
      case "erase_failed":
        this.#erasure?.reject(
          toError({ ...event.error, retryable: false } as never),
        );
        this.#erasure = undefined;
        break;
      case "closed":
        this.#close(event.error && toError(event.error));
        break;
      default:
        this.outbox.handleEvent(event);
    }
  }

  /** Runs a storage request, and reports its result. After an error, the next request opens the database again. */
  async #store(
    request: (storage: OfflineStorage) => Promise<(link: Link) => void>,
  ): Promise<void> {
    const open = () => {
      this.#database ??= IndexedDbStorage.open(this.#name);
      return this.#database;
    };
    let report: (link: Link) => void;
    try {
      report = await request(this.#options.storage ?? (await open()));
    } catch (error) {
      this.#closeDatabase();
      report = (link) => link.storageFailed(String(error));
    }
    this.#run(report);
  }

  async #send(body: string): Promise<void> {
    const { http, tokens } = this.#parts;
    const batch = new AbortController();
    const timer = setTimeout(() => batch.abort(), BATCH_TIMEOUT_MS);
    const { signal } = batch;
    this.#batch = batch;
    const post = (token: string | undefined) =>
      http.post({
        path: WRITES_PATH,
        body,
        token,
        signal,
        write: new WriteAttempts(),
      });
    const { status, text } = await tokens
      .send(post, signal, TokenNeed.Retry)
      .catch((cause) => {
        const { code, message } =
          cause instanceof KalamError
            ? cause
            : { code: "UNREACHABLE", message: "the server has not responded" };
        return {
          status: 0,
          text: JSON.stringify({ error: { code, message } }),
        };
      });
    clearTimeout(timer);
    this.#run((link) => link.responded(status, text));
  }

  #closeDatabase(): void {
    void this.#database?.then(
      (database) => database.close(),
      () => {},
    );
    this.#database = undefined;
  }

  #close(failure: KalamError | undefined): void {
    const error =
      failure ??
      new KalamError({
        code: "DISCONNECTED",
        message: "the client was closed",
      });
    this.opened.reject(error);
    this.closed.resolve(failure);
    this.outbox.close(error);
    this.#batch?.abort();
    this.#closeDatabase();
    // The core may be on the stack.
    queueMicrotask(() => {
      this.#tabs?.free();
      this.#tabs = undefined;
      for (const cleanup of this.#cleanups.splice(0)) cleanup();
    });
  }
}
