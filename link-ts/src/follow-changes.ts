import type { KalamError } from "./errors.js";
import type { RowChanges, SubscriptionEvent } from "./types.js";

/** Returns an event callback that converts snapshots, live changes and missed changes to `RowChanges`. */
export function asChanges<T>(
  listener: (changes: RowChanges<T>) => void,
  onError: (error: KalamError) => void,
): (event: SubscriptionEvent<T>) => void {
  let needsReset = false;
  const emit = (rows: T[], removed: Partial<T>[]) => {
    const reset = needsReset;
    needsReset = false;
    if (reset || rows.length + removed.length > 0)
      listener({ reset, rows, removed });
  };
  return (event) => {
    if (event.type === "subscription_ack") needsReset ||= !event.resumed;
    else if (event.type === "initial_data_batch") emit(event.rows, []);
    else if (event.type === "live") emit([], []);
    else if (event.type === "error") onError(event.error);
    else if (event.type === "change")
      emit(event.rows ?? [], event.rows ? [] : (event.old_values ?? []));
  };
}
