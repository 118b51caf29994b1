import { type FileInfo, KalamError } from "kalam-link";
import { useKalam } from "kalam-link/react";
import { useCallback, useEffect, useState } from "react";

/** A message that the server has not acknowledged yet. */
export interface Unsent {
  /** The idempotency key. A write that is retried with the same id is applied only once. */
  id: string;
  room: string;
  body: string;
  attachment: FileInfo | undefined;
  failure: string | undefined;
}

export interface Outbox {
  unsent: readonly Unsent[];
  send: (room: string, body: string, attachment?: FileInfo) => void;
}

// Retry on a timer too, because a busy server can reject a write without a reconnect to trigger the retry.
const RETRY_AFTER_MS = 2_000;

/** Queues outgoing messages and sends them one at a time, so that they are stored in order. */
export function useOutbox(): Outbox {
  const client = useKalam();
  const [unsent, setUnsent] = useState<readonly Unsent[]>([]);
  const [tries, setTries] = useState(0);
  const next = unsent.find(({ failure }) => failure === undefined);

  // biome-ignore lint/correctness/useExhaustiveDependencies: each retry must run the effect again.
  useEffect(() => {
    if (!next) return;
    const { id, room, body, attachment } = next;
    const leaving = new AbortController();
    const { signal } = leaving;
    const retry = () => {
      const again = () => setTries((before) => before + 1);
      const timer = setTimeout(again, RETRY_AFTER_MS);
      signal.addEventListener("abort", () => clearTimeout(timer));
      signal.addEventListener("abort", client.onConnect(again));
    };
    client
      .insert(
        "chat_app.messages",
        { room, body, attachment },
        { requestId: id, signal },
      )
      .then(
        () => setUnsent((all) => all.filter((other) => other.id !== id)),
        (error: unknown) => {
          if (signal.aborted) return;
          if (error instanceof KalamError && error.retryable) return retry();
          const failed = { ...next, failure: String(error) };
          setUnsent((all) => all.map((one) => (one.id === id ? failed : one)));
        },
      );
    return () => leaving.abort();
  }, [client, next, tries]);

  const send = useCallback(
    (room: string, body: string, attachment?: FileInfo) => {
      const id = crypto.randomUUID();
      setUnsent((all) => [
        ...all,
        { id, room, body, attachment, failure: undefined },
      ]);
    },
    [],
  );
  return { unsent, send };
}
