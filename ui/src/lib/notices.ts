import { Store } from "./store";

const SHOWN_MS = 5_000;

export const notice = new Store<{ text: string; isError: boolean } | undefined>(
  undefined,
);

/** Says how an action went. An error stays until it is dismissed. */
export function notify(outcome: string | Error): void {
  const isError = outcome instanceof Error;
  const shown = { text: isError ? outcome.message : outcome, isError };
  notice.set(shown);
  if (!isError)
    setTimeout(() => notice.get() === shown && notice.set(undefined), SHOWN_MS);
}

export function copy(text: string): void {
  if (navigator.clipboard)
    navigator.clipboard.writeText(text).then(() => notify("Copied"), notify);
  else
    notify(
      new Error(
        "The browser lets only pages with HTTPS copy. Select the text instead.",
      ),
    );
}
