import { useKalam, useLiveQuery } from "kalam-link/react";
import { accept, decline } from "./membership";
import { useAction } from "./shared/use-action";

/** Lists the first few pending invitations. Other users decide how many there are. */
export function Invitations(props: {
  email: string | null;
  onJoined: (room: string) => void;
}) {
  const client = useKalam();
  const { rows } = useLiveQuery(
    "SELECT * FROM chat_app.invitations WHERE guest IN (CURRENT_USER(), $1) ORDER BY room LIMIT 10",
    [props.email?.toLowerCase() ?? ""],
  );
  const { run, isBusy, failure } = useAction();
  const join = async (room: string) => {
    await accept(client, room);
    props.onJoined(room);
  };
  return (
    <section className="invitations" aria-label="Invitations">
      {rows.map(({ room, guest, room_name, host, host_email }) => (
        <article key={`${room} ${guest}`}>
          <p>
            {host_email ?? host} invited you to <strong># {room_name}</strong>
          </p>
          <button
            type="button"
            className="primary"
            disabled={isBusy}
            onClick={() => run(() => join(room))}
          >
            Accept
          </button>
          <button
            type="button"
            disabled={isBusy}
            onClick={() => run(() => decline(client, room, guest))}
          >
            Decline
          </button>
        </article>
      ))}
      {failure && <p role="alert">{failure}</p>}
    </section>
  );
}
