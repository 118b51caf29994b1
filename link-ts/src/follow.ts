import type { KalamError } from "./errors.js";
import type { RowChanges, SubscriptionEvent } from "./types.js";

/** A callback for the events of the protocol that passes loads, changes and what was missed on in one form. */
export function asChanges<T>(
  listener: (changes: RowChanges<T>) => void,
  onError: (error: KalamError) => void,
): (event: SubscriptionEvent<T>) => void {
  let isVoid = false;
  const tell = (rows: T[], removed: Partial<T>[]) => {
    const reset = isVoid;
    isVoid = false;
    if (reset || rows.length + removed.length > 0)
      listener({ reset, rows, removed });
  };
  return (event) => {
    if (event.type === "subscription_ack") isVoid ||= !event.resumed;
    else if (event.type === "initial_data_batch") tell(event.rows, []);
    else if (event.type === "live") tell([], []);
    else if (event.type === "error") onError(event.error);
    else if (event.type === "change")
      tell(event.rows ?? [], event.rows ? [] : (event.old_values ?? []));
  };
}
