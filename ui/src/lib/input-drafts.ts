// Saves unsubmitted input to `localStorage` on every change. Drafts are stored per user and shared between windows.

import { Store, useStore } from "./observable-store";
import { mayHaveSecret, withoutSecrets } from "./secret-sql";
import { useConnection } from "./session-context";
import { notify } from "./toasts";

const PREFIX = "kalam-draft/";

const drafts = new Map<string, Store<unknown>>();

function read(key: string): unknown {
  return JSON.parse(localStorage.getItem(key) ?? "null");
}

/** Omits the secrets of every query in the value, whether they are in its SQL or in its parameters. */
function serialize(value: unknown): string {
  return JSON.stringify(value, (_, part) =>
    typeof part?.sql === "string" && mayHaveSecret(part.sql)
      ? { ...part, sql: withoutSecrets(part.sql), params: [] }
      : part,
  );
}

// Earlier versions stored the secrets.
for (const [key, text] of Object.entries<string>(localStorage))
  if (key.startsWith(PREFIX) && mayHaveSecret(text))
    localStorage.setItem(key, serialize(read(key)));

addEventListener("storage", ({ key }) => {
  if (key) drafts.get(key)?.set(read(key));
});

/** A draft's setter. Passing `undefined` deletes the draft. */
export type SetDraft<T> = (next: T | undefined | ((before: T) => T)) => void;

function keyOf(user: string, name: string): string {
  return `${PREFIX}${user}/${name}`;
}

function write(key: string, value: unknown): void {
  drafts.get(key)?.set(value);
  try {
    if (value === undefined) localStorage.removeItem(key);
    else localStorage.setItem(key, serialize(value));
  } catch {
    notify(
      new Error(
        "Browser storage is full, so this text will be lost if you reload. Close some query tabs.",
      ),
    );
  }
}

/** Works like `useState`, but the value survives a page reload. Never use it for passwords. */
export function useDraft<T>(name: string, initial: T): [T, SetDraft<T>] {
  const key = keyOf(useConnection().user, name);
  const store = (drafts.get(key) ?? new Store(read(key))) as Store<
    T | undefined
  >;
  drafts.set(key, store);
  const set: SetDraft<T> = (next) =>
    write(key, next instanceof Function ? next(store.get() ?? initial) : next);
  return [useStore(store) ?? initial, set];
}

/** Returns a function that replaces any draft, to prepare a screen before opening it. */
export function useReplaceDraft(): (name: string, value: unknown) => void {
  const { user } = useConnection();
  return (name, value) => write(keyOf(user, name), value);
}

export interface Form<T> {
  values: T;
  set: (changes: Partial<T>) => void;
  /** Returns the `value` and `onChange` props for one field's control. */
  bind: <K extends keyof T>(
    field: K,
  ) => { value: T[K]; onChange: (value: T[K]) => void };
  discard: () => void;
}

/** Keeps a form's values in a draft. Only edited fields are stored, so the other fields track `initial`. */
export function useForm<T extends object>(name: string, initial: T): Form<T> {
  const [changed, setChanged] = useDraft<Partial<T>>(name, {});
  const values = { ...initial, ...changed };
  return {
    values,
    set: (changes) => setChanged({ ...changed, ...changes }),
    bind: (field) => ({
      value: values[field],
      onChange: (value) => setChanged({ ...changed, [field]: value }),
    }),
    discard: () => setChanged(undefined),
  };
}
