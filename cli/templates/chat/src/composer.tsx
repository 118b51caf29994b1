import type { Outbox } from "kalam-link/offline";
import { useKalam } from "kalam-link/react";
import { type SubmitEvent, useRef, useState } from "react";
import { sendMessage } from "./outbox";
import type { Rooms } from "./schema";
import { useAction } from "./shared/use-action";
import { useUpload } from "./use-upload";

// Half the TTL of the `typing` table.
const TELL_EVERY_MS = 2_000;

export function Composer(props: { room: Rooms; user: string; outbox: Outbox }) {
  const client = useKalam();
  const typing = { room: props.room.id, author: props.user };
  const [body, setBody] = useState("");
  const [unstored, setUnstored] = useState<string>();
  const toldAt = useRef(Number.NEGATIVE_INFINITY);
  const { run, isBusy, failure } = useAction();
  const { upload, attach, detach } = useUpload();
  const picker = useRef<HTMLInputElement>(null);
  const canSend = !isBusy && (upload ? !!upload.stored : body.trim() !== "");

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

  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (!canSend) return;
    setUnstored(undefined);
    // The user can type the next message at once. If the device cannot store this one, its text comes back.
    sendMessage(props.outbox, props.room.id, body.trim(), upload?.stored).catch(
      (error: Error) => {
        setUnstored(error.message);
        setBody((typed) => body + typed);
      },
    );
    detach();
    clear();
  };

  const saveDraft = async () => {
    const draft = { room: props.room.id, body: body.trim(), is_draft: true };
    await client.insert("chat_app.messages", draft);
    clear();
  };

  return (
    <form className="composer" onSubmit={submit}>
      {upload && (
        <p className="upload">
          {upload.name}
          {upload.fraction !== undefined && (
            <progress aria-label="Upload" value={upload.fraction} />
          )}
          {upload.failure && <span role="alert">{upload.failure}</span>}
          <button type="button" onClick={detach}>
            Remove
          </button>
        </p>
      )}
      <input
        aria-label="Message"
        placeholder={`Message #${props.room.name}, or ask @assistant`}
        value={body}
        readOnly={isBusy}
        onChange={(event) => change(event.target.value)}
      />
      <input
        ref={picker}
        type="file"
        hidden
        onChange={({ target }) => {
          if (target.files?.[0]) void attach(target.files[0]);
          target.value = "";
        }}
      />
      <button type="button" onClick={() => picker.current?.click()}>
        Attach
      </button>
      <button
        type="button"
        // Sending a draft copies it to a new row, and a file cannot move to another row.
        disabled={isBusy || !!upload || body.trim() === ""}
        onClick={() => run(saveDraft)}
      >
        Save draft
      </button>
      <button type="submit" disabled={!canSend}>
        Send
      </button>
      {(failure ?? unstored) && <p role="alert">{failure ?? unstored}</p>}
    </form>
  );
}
