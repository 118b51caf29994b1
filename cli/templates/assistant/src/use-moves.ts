// An edit, a regeneration or a selection moves messages to a branch. If they do not fit, the user can delete them instead.
import type { KalamError } from "kalam-link";
import type { MessageRow } from "kalam-link/ai";
import type { Outbox } from "kalam-link/offline";
import type { StoredChat } from "kalam-link/react";
import {
  useEffect,
  useMemo,
  useRef,
  useState,
  useSyncExternalStore,
} from "react";
import type { Database } from "./schema";

export interface Failure {
  text: string;
  /** Permanently deletes the messages that could not be moved, and repeats the action. */
  onDelete?: () => void;
}

interface Move {
  /** The first of the messages that the user can delete instead. */
  from: string | undefined;
  action: () => unknown;
}

const REASONS: Record<string, string> = {
  STATEMENT_TOO_LARGE:
    "Nothing has changed, because the replaced messages are too large to keep.",
  QUOTA_EXCEEDED:
    "Nothing has changed, because your storage cannot hold the replaced messages.",
};

export function useMoves(
  { rows, error, deleteFrom, selectBranch }: StoredChat<MessageRow>,
  outbox: Outbox<Database>,
) {
  const [last, setLast] = useState<Move>();
  const [isSelecting, setIsSelecting] = useState(false);
  const { code, details } = (error ?? {}) as Partial<KalamError>;
  // After a successful move, the message is no longer among the rows.
  const reason = rows.some(({ id }) => id === last?.from) && REASONS[`${code}`];
  const failure = useMemo((): Failure | undefined => {
    if (!reason || !last?.from) return;
    const { from, action } = last;
    const onDelete = () => {
      if (confirm("Permanently delete the replaced messages?"))
        void deleteFrom(from).then(() => action());
    };
    return { text: reason, onDelete };
  }, [reason, last, deleteFrom]);

  // The outbox lists the same failure, and offers a retry that cannot succeed.
  const rejected = useSyncExternalStore(outbox.onChange, () => outbox.rejected);
  const isShown = !!failure || details === "CONVERSATION_CHANGED";
  useEffect(() => {
    for (const { id, sql } of rejected)
      if (isShown && sql.includes("ai.branch_messages")) outbox.dismiss(id);
  }, [outbox, rejected, isShown]);

  // Every message would render again if `select` changed with the rows.
  const latest = useRef(rows);
  useEffect(() => {
    latest.current = rows;
  });
  const actions = useMemo(() => {
    function move(replaced: readonly MessageRow[], action: () => unknown) {
      setLast({ from: replaced.find(hasContent)?.id, action });
      action();
    }
    // The message itself stays, because its picker leads to the other versions.
    const after = (id: string) =>
      latest.current.slice(
        latest.current.findIndex((row) => row.id === id) + 1,
      );
    return {
      edit: (id: string, send: () => unknown) => move(after(id), send),
      regenerate: (send: () => unknown) => move(latest.current.slice(-1), send),
      select: (id: string, index: number) =>
        move(after(id), () => {
          setIsSelecting(true);
          return selectBranch(id, index).finally(() => setIsSelecting(false));
        }),
      clear: () => setLast(undefined),
    };
  }, [selectBranch]);
  return { ...actions, isSelecting, failure };
}

const hasContent = ({ parts }: MessageRow) => parts !== "[]";
