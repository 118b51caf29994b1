import { Store } from "./observable-store";

const SHOWN_MS = 5_000;

export const notice = new Store<{ text: string; isError: boolean } | undefined>(
  undefined,
);

/** Shows a toast with the outcome of an action. An error stays visible until it is dismissed. */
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
        "The browser allows clipboard access only over HTTPS. Select the text and copy it manually.",
      ),
    );
}
