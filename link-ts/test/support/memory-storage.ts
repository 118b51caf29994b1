// The storage of an offline client in Node.
import type { OfflineStorage } from "../../dist/offline.js";

export function memoryStorage(): OfflineStorage {
  const entries = new Map<string, string>();
  return {
    scan: async (prefix) =>
      [...entries]
        .filter(([key]) => key.startsWith(prefix))
        .sort(([a], [b]) => (a < b ? -1 : 1)),
    commit: async (expected, puts, deletes) => {
      if (expected.some(([key, value]) => (entries.get(key) ?? null) !== value))
        return false;
      for (const key of deletes) entries.delete(key);
      for (const [key, value] of puts) entries.set(key, value);
      return true;
    },
  };
}
