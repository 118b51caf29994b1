import { useKalam } from "kalam-link/react";
import { memo, type SubmitEvent, useState } from "react";
import { Attachment } from "./attachment";
import { Avatar } from "./avatar";
import type { Messages as Message } from "./schema";
import { useAction } from "./shared/use-action";

const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

/** Renders a message. `isFirst` marks the first of several consecutive messages by the same author. */
export const Line = memo(function Line(props: {
  message: Message;
  authorName: string;
  isOwn: boolean;
  isFirst: boolean;
}) {
  const { author, body, attachment, sent_at, is_writing } = props.message;
  const [isEditing, setIsEditing] = useState(false);
  if (isEditing)
    return <Editor message={props.message} onEnd={() => setIsEditing(false)} />;
  // The server sends a deleted message only to its author.
  if (props.message.deleted_at)
    return (
      <li className="message own deleted">
        <DeleteButton message={props.message} />
        <p>You deleted this message.</p>
      </li>
    );
  return (
    <li className={props.isOwn ? "message own" : "message"}>
      {props.isOwn ? (
        <>
          <button
            type="button"
            className="edit"
            onClick={() => setIsEditing(true)}
          >
            Edit
          </button>
          <DeleteButton message={props.message} />
        </>
      ) : props.isFirst ? (
        <Avatar name={props.authorName} />
      ) : (
        <span className="avatar none" />
      )}
      <div className="bubble" aria-busy={is_writing}>
        {props.isFirst && !props.isOwn && (
          <strong title={author}>{props.authorName}</strong>
        )}
        {attachment && <Attachment key={attachment.id} file={attachment} />}
        {body}
        {!is_writing && <small>{TIME.format(sent_at)}</small>}
      </div>
    </li>
  );
});

/** Soft-deletes a message, or restores a deleted one. */
function DeleteButton({ message }: { message: Message }) {
  const client = useKalam();
  const { run, isBusy, failure } = useAction();
  const toggle = () =>
    client.update(
      "chat_app.messages",
      { room: message.room, id: message.id },
      { deleted_at: message.deleted_at ? null : new Date() },
    );
  return (
    <>
      <button
        type="button"
        className="delete"
        disabled={isBusy}
        onClick={() => run(toggle)}
      >
        {message.deleted_at ? "Restore" : "Delete"}
      </button>
      {failure && <small role="alert">{failure}</small>}
    </>
  );
}

function Editor({ message, onEnd }: { message: Message; onEnd: () => void }) {
  const client = useKalam();
  const [text, setText] = useState(message.body);
  const { run, isBusy, failure } = useAction();
  const save = (event: SubmitEvent) => {
    event.preventDefault();
    const key = { room: message.room, id: message.id };
    void run(async () => {
      await client.update("chat_app.messages", key, { body: text.trim() });
      onEnd();
    });
  };
  return (
    <li className="message own editing">
      <form className="name-form" onSubmit={save}>
        <input
          aria-label="Edited message"
          ref={focus}
          value={text}
          onChange={(event) => setText(event.target.value)}
          onKeyDown={(event) => event.key === "Escape" && onEnd()}
        />
        <button type="submit" disabled={isBusy || text.trim() === ""}>
          Save
        </button>
        <button type="button" onClick={onEnd}>
          Cancel
        </button>
        {failure && <p role="alert">{failure}</p>}
      </form>
    </li>
  );
}

function focus(input: HTMLInputElement | null): void {
  input?.focus();
}
