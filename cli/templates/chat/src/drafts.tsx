import { useKalam, useLiveQuery } from "kalam-link/react";
import { useAction } from "./shared/use-action";

const DRAFT = "FROM chat_app.messages WHERE room = $1 AND id = $2 AND is_draft";

/** Lists the user's drafts in a room. The policies hide the drafts of other users. */
export function Drafts({ room }: { room: string }) {
  const client = useKalam();
  const { rows } = useLiveQuery(
    "SELECT id, body FROM chat_app.messages WHERE room = $1 AND is_draft",
    [room],
  );
  const { run, isBusy, failure } = useAction();
  const discard = (id: bigint) => client.query(`DELETE ${DRAFT}`, [room, id]);
  // The message gets a new id, so that it appears at the end of the history and counts as unread.
  const send = (id: bigint) =>
    client.transaction([
      [
        `INSERT INTO chat_app.messages (room, body) SELECT room, body ${DRAFT}`,
        [room, id],
      ],
      [`DELETE ${DRAFT}`, [room, id]],
    ]);
  return (
    <section className="drafts" aria-label="Drafts">
      {rows.map(({ id, body }) => (
        <article key={String(id)}>
          <small>Draft</small>
          <p>{body}</p>
          <button
            type="button"
            disabled={isBusy}
            onClick={() => run(() => send(id))}
          >
            Send draft
          </button>
          <button
            type="button"
            disabled={isBusy}
            onClick={() => run(() => discard(id))}
          >
            Discard
          </button>
        </article>
      ))}
      {failure && <p role="alert">{failure}</p>}
    </section>
  );
}
