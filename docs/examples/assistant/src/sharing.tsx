// Shares a copy of a conversation with every user who opens its link.
import { useKalam, useLiveQuery } from "kalam-link/react";
import { useEffect, useState } from "react";
import type { Conversations, SharedTurns, Shares, Turns } from "./schema";
import { Form } from "./shared/form";
import { Turn } from "./turn";

export function ShareControls({
  conversation,
  turns,
}: {
  conversation: Conversations;
  turns: readonly Turns[];
}) {
  const client = useKalam();
  const [existing] = useLiveQuery<Shares>(
    "SELECT * FROM ai.shares WHERE conversation_id = $1",
    [conversation.id],
  ).rows;

  const share = async () => {
    const share_id = crypto.randomUUID();
    const copies: Partial<SharedTurns>[] = [];
    for (const { position, question, attachment, answer } of turns.filter(
      (turn) => turn.answer,
    )) {
      // A file has the permissions of its row, so the shared row needs its own copy.
      const copy =
        attachment &&
        (await client.copyFile("ai.turns", attachment, "ai.shared_turns"));
      copies.push({ share_id, position, question, attachment: copy, answer });
    }
    if (copies.length === 0)
      throw new Error("There is no answer to share yet.");
    await client.transaction(async (tx) => {
      await tx.insert("ai.shares", {
        id: share_id,
        conversation_id: conversation.id,
      });
      await tx.insert("ai.shared_turns", copies);
    });
  };

  if (!existing) return <Form button="Share" onSubmit={share} />;
  return (
    <Form
      button="Stop sharing"
      onSubmit={() =>
        client.delete("ai.shares", { conversation_id: conversation.id })
      }
    >
      <a href={`#share=${existing.id}`}>Link to the shared copy</a>
    </Form>
  );
}

export function SharedConversation({ id }: { id: string }) {
  const client = useKalam();
  const [state, setState] = useState<"opening" | "open" | Error>("opening");
  const { rows, status } = useLiveQuery<SharedTurns>(
    "SELECT * FROM ai.shared_turns WHERE share_id = $1 ORDER BY position",
    [id],
    {
      persist: false,
    },
  );
  useEffect(() => {
    client
      .call("ai.open_share", [id], { sync: true })
      .then(() => setState("open"), setState);
  }, [client, id]);
  return (
    <>
      <header>
        <h2>A shared conversation</h2>
      </header>
      {state instanceof Error && <p role="alert">{state.message}</p>}
      {state === "open" && status === "live" && rows.length === 0 && (
        <p role="alert">This conversation is not shared.</p>
      )}
      <div className="history">
        <ol>
          {rows.map((turn) => (
            <Turn key={turn.position} table="ai.shared_turns" turn={turn} />
          ))}
        </ol>
      </div>
    </>
  );
}
