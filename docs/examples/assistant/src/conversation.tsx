import type { Outbox } from "kalam-link/offline";
import { useKalam, useLiveQuery } from "kalam-link/react";
import { useRef } from "react";
import type { Conversations, Database, Turns } from "./schema";
import { Form } from "./shared/form";
import { ShareControls } from "./sharing";
import { Turn } from "./turn";

const STOP =
  "UPDATE ai.turns SET status = 'stopped' WHERE conversation_id = $1 AND id = $2 AND status IN ('waiting', 'thinking')";

/** The values of a question that is still in the outbox. It sorts after all others. */
const UNSENT = { position: 2n ** 63n - 1n, answer: "", status: "unsent" };

const NOTES: Record<string, string> = {
  unsent: "Sending…",
  waiting: "Waiting…",
  stopped: "Stopped.",
  failed:
    "The answer has failed. Your storage may be full, or the model unavailable.",
  unpaid: "You have no credits left.",
};

/** Shows a conversation, or starts one with the first question. */
export function Conversation({
  conversation,
  outbox,
}: {
  conversation: Conversations | undefined;
  outbox: Outbox<Database>;
}) {
  const client = useKalam();
  const picker = useRef<HTMLInputElement>(null);

  const ask = async (question: string) => {
    // An upload needs the server. Everything else goes through the outbox, which also works offline.
    const file = picker.current?.files?.[0];
    const attachment = file ? await client.uploadFile("ai.turns", file) : null;
    const conversation_id = conversation?.id ?? crypto.randomUUID();
    const title = [...question].slice(0, 60).join("");
    if (!conversation)
      await outbox.insert("ai.conversations", { id: conversation_id, title });
    await outbox.insert("ai.turns", {
      conversation_id,
      id: crypto.randomUUID(),
      question,
      attachment,
    });
    location.hash = `conversation=${conversation_id}`;
  };

  return (
    <>
      {conversation ? (
        <History conversation={conversation} outbox={outbox} />
      ) : (
        <p className="welcome">What can I help with?</p>
      )}
      <div className="composer">
        <Form button="Send" onSubmit={(field) => ask(field("question"))}>
          <input
            name="question"
            aria-label="Question"
            placeholder="Ask anything"
            autoComplete="off"
            maxLength={8000}
            required
          />
          <label>
            Attach a text file{" "}
            <input ref={picker} type="file" accept=".txt,.md,.log" />
          </label>
        </Form>
      </div>
    </>
  );
}

function History({
  conversation,
  outbox,
}: {
  conversation: Conversations;
  outbox: Outbox<Database>;
}) {
  const { id, title } = conversation;
  const { rows, error } = useLiveQuery<Turns>(
    "SELECT * FROM ai.turns WHERE conversation_id = $1 ORDER BY position",
    [id],
    {
      optimistic: {
        table: "ai.turns",
        map: (row) =>
          row.conversation_id === id
            ? ({ ...UNSENT, ...row } as Turns)
            : undefined,
      },
    },
  );

  const remove = async () => {
    if (!confirm("Delete this conversation and its shared copy?")) return;
    await outbox.transaction([
      ["DELETE FROM ai.shares WHERE conversation_id = $1", [id]],
    ]);
    await outbox.delete("ai.conversations", { id });
  };

  return (
    <>
      <header>
        <h2>{title}</h2>
        <ShareControls conversation={conversation} turns={rows} />
        <Form button="Delete" onSubmit={remove} />
      </header>
      {error && <p role="alert">{error.message}</p>}
      <div className="history">
        <ol>
          {rows.map((turn) => (
            <Turn key={turn.id} table="ai.turns" turn={turn}>
              <output>
                {turn.status === "thinking" && !turn.answer
                  ? "Thinking…"
                  : NOTES[turn.status]}
              </output>
              {["waiting", "thinking"].includes(turn.status) && (
                <Form
                  button="Stop"
                  onSubmit={() => outbox.transaction([[STOP, [id, turn.id]]])}
                />
              )}
            </Turn>
          ))}
        </ol>
      </div>
    </>
  );
}
