// What was typed is written to the browser's storage at once, for each user apart, and shared by all windows.
import { useConnection } from "./connection";
import { notify } from "./notices";
import { Store, useStore } from "./store";

const drafts = new Map<string, Store<unknown>>();

function read(key: string): unknown {
  return JSON.parse(localStorage.getItem(key) ?? "null");
}

addEventListener("storage", ({ key }) => {
  if (key) drafts.get(key)?.set(read(key));
});

/** `undefined` forgets the draft. */
export type SetDraft<T> = (next: T | undefined | ((before: T) => T)) => void;

/** Like `useState`, but it outlasts a reload. Not for passwords. */
export function useDraft<T>(name: string, initial: T): [T, SetDraft<T>] {
  const key = `kalam-draft/${useConnection().user}/${name}`;
  const store = (drafts.get(key) ?? new Store(read(key))) as Store<
    T | undefined
  >;
  drafts.set(key, store);
  const set: SetDraft<T> = (next) => {
    const value =
      next instanceof Function ? next(store.get() ?? initial) : next;
    store.set(value);
    try {
      if (value === undefined) localStorage.removeItem(key);
      else localStorage.setItem(key, JSON.stringify(value));
    } catch {
      notify(
        new Error(
          "The browser's storage is full: a reload would lose this text. Close some query tabs.",
        ),
      );
    }
  };
  return [useStore(store) ?? initial, set];
}

export interface Form<T> {
  values: T;
  set: (changes: Partial<T>) => void;
  /** The properties of the control of one field. */
  bind: <K extends keyof T>(
    field: K,
  ) => { value: T[K]; onChange: (value: T[K]) => void };
  forget: () => void;
}

/** Only changed fields are kept, so the others follow `initial`. */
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
    forget: () => setChanged(undefined),
  };
}
