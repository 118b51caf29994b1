// Deletes offline data that no open client may be responsible for: that of an ended session, a deleted account or another user.
// `docs/internals/offline.md` describes the keys.
import type { SessionProvider } from "../auth.js";
import type { OfflineStorage } from "./types.js";

const PREFIX = "kalam-link:";
const STORE = "entries";

/** Selects storages by their web app and their user. */
type Selector = (name: string, user: string) => boolean;

/** Returns the name of an IndexedDB database, of its `BroadcastChannel`, and the prefix of its keys in `localStorage`. */
export function storageName(name: string, user: string): string {
  return PREFIX + JSON.stringify([name, user]);
}

/** Deletes the results and the patches of committed writes from before a time. Pending and rejected writes stay. */
export function dropResults(
  select: Selector,
  beforeMs = Number.POSITIVE_INFINITY,
): void {
  const drop = (store: IDBObjectStore) => {
    // The range has the keys `committed/N` and `index/QUERY`.
    const request = store.openCursor(IDBKeyRange.upperBound("outbox/"));
    request.onsuccess = () => {
      const cursor = request.result;
      if (cursor && JSON.parse(cursor.value).at < beforeMs) {
        cursor.delete();
        store.delete(String(cursor.key).replace(/^index/, "result"));
      }
      cursor?.continue();
    };
  };
  // Nobody waits for this. After a failure, the next client that opens expires the results.
  changeStorages(select, (store) => {
    const identity = store.get("outbox/identity");
    identity.onsuccess = () => {
      if (JSON.parse(identity.result ?? "{}").format === 1) drop(store);
    };
  }).catch(() => {});
}

/** Deletes all offline data of a user, which closes the clients of all tabs. */
export async function eraseUser(user: string): Promise<void> {
  const names = await changeStorages(
    (_, owner) => owner === user,
    (store) => store.clear(),
  );
  for (const name of names) {
    takeLocalItems(name);
    const tabs = new BroadcastChannel(name);
    tabs.postMessage(null);
    tabs.close();
  }
}

/** Applies {@link dropResults} and {@link eraseUser} to the application's own storage, from when its client has closed. */
export async function followAfterClose(
  session: SessionProvider,
  storage: OfflineStorage,
  closed: Promise<unknown>,
): Promise<void> {
  const [identity] = await storage.scan("outbox/identity");
  await closed;
  if (!identity) return;
  const drop = async (...prefixes: string[]) => {
    const entries = await Promise.all(prefixes.map((one) => storage.scan(one)));
    const keys = entries.flat().map(([key]) => key);
    // With another identity, the storage has been erased, and may belong to another user.
    if (!(await storage.commit([identity], [], keys))) unsubscribe();
  };
  const check = () => {
    if (session.isDeleted?.()) drop("").catch(logFailure);
    else if (!session.isSignedIn())
      drop("committed/", "index/", "result/").catch(logFailure);
  };
  const unsubscribe = session.onChange(check);
  check();
}

/** Logs a failed deletion, because a closed client has no listeners for errors. */
export function logFailure(error: unknown): void {
  console.error("kalam-link could not delete offline data:", error);
}

/** Returns `localStorage`, unless the runtime has none or denies access to it. */
export function localItems(): Storage | undefined {
  try {
    return globalThis.document && localStorage;
  } catch {
    return undefined;
  }
}

/** Removes the items of `localStorage` whose keys have a prefix, and returns their values. */
export function takeLocalItems(prefix: string): string[] {
  const items = localItems();
  return Object.entries(items ?? {}).flatMap(([key, value]) => {
    if (!key.startsWith(prefix)) return [];
    items?.removeItem(key);
    return value;
  });
}

/** Runs a transaction in each selected database, and resolves to their names. */
async function changeStorages(
  select: Selector,
  change: (store: IDBObjectStore) => void,
): Promise<string[]> {
  const databases = (await globalThis.indexedDB?.databases?.()) ?? [];
  const changes = databases.flatMap(({ name = "" }) => {
    if (!name.startsWith(`${PREFIX}[`)) return [];
    const [app, user] = JSON.parse(name.slice(PREFIX.length));
    if (!select(app, user)) return [];
    return new Promise<string>((resolve, reject) => {
      const request = indexedDB.open(name);
      // The database has just been deleted, and must not be created without its object store.
      request.onupgradeneeded = () => request.transaction?.abort();
      request.onerror = () => reject(request.error);
      request.onsuccess = () => {
        const transaction = request.result.transaction(STORE, "readwrite");
        transaction.oncomplete = () => resolve(name);
        transaction.onabort = () => reject(transaction.error);
        change(transaction.objectStore(STORE));
        request.result.close();
      };
    });
  });
  return Promise.all(changes);
}
