import { useKalam } from "kalam-link/react";
import { type FormEvent, useRef, useState } from "react";
import type { Rooms } from "./schema";
import { useAction } from "./use-action";

// Half the TTL of the `typing` table.
const TELL_EVERY_MS = 2_000;

export function Composer(props: {
  room: Rooms;
  user: string;
  send: (room: string, body: string) => void;
}) {
  const client = useKalam();
  const typing = { room: props.room.id, author: props.user };
  const [body, setBody] = useState("");
  const toldAt = useRef(Number.NEGATIVE_INFINITY);
  const { run, isBusy, failure } = useAction();

  const change = (text: string) => {
    setBody(text);
    const now = performance.now();
    if (text === "" || now - toldAt.current < TELL_EVERY_MS) return;
    toldAt.current = now;
    // Typing indicators are best effort, so errors are ignored.
    client.insert("chat_app.typing", typing).catch(() => {});
  };

  const clear = () => {
    setBody("");
    toldAt.current = Number.NEGATIVE_INFINITY;
    client.delete("chat_app.typing", typing).catch(() => {});
  };

  const submit = (event: FormEvent) => {
    event.preventDefault();
    const text = body.trim();
    if (text === "" || isBusy) return;
    props.send(props.room.id, text);
    clear();
  };

  const saveDraft = async () => {
    const draft = { room: props.room.id, body: body.trim(), is_draft: true };
    await client.insert("chat_app.messages", draft);
    clear();
  };

  return (
    <form className="composer" onSubmit={submit}>
      <input
        aria-label="Message"
        placeholder={`Message #${props.room.name}, or ask @assistant`}
        value={body}
        readOnly={isBusy}
        onChange={(event) => change(event.target.value)}
      />
      <button
        type="button"
        disabled={isBusy || body.trim() === ""}
        onClick={() => run(saveDraft)}
      >
        Save draft
      </button>
      <button type="submit" disabled={isBusy || body.trim() === ""}>
        Send
      </button>
      {failure && <p role="alert">{failure}</p>}
    </form>
  );
}
