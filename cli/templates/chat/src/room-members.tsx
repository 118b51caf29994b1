import { useKalam, useLiveQuery } from "kalam-link/react";
import { Avatar } from "./avatar";
import { useDisplayNames } from "./display-names";
import { invite, remove } from "./membership";
import { NameForm } from "./name-form";
import type { Rooms } from "./schema";
import { Search } from "./search";
import { useAction } from "./shared/use-action";

/** Lists the room's members and invited users, with controls to search, to invite, to remove and to leave. */
export function People({ room, user }: { room: Rooms; user: string }) {
  const client = useKalam();
  const { rows: members } = useLiveQuery(
    "SELECT * FROM chat_app.members WHERE room = $1",
    [room.id],
  );
  const { rows: invited } = useLiveQuery(
    "SELECT * FROM chat_app.invitations WHERE room = $1",
    [room.id],
  );
  const nameOf = useDisplayNames(room.id);
  const { run, isBusy, failure } = useAction();
  const inviteGuest = async (guest: string) => {
    if (members.some(({ name }) => name === guest))
      throw new Error(`${guest} is already a member`);
    await invite(client, room, guest);
  };
  return (
    <aside className="people">
      <Search room={room.id} />
      <h3>Members</h3>
      <ul>
        {members.map(({ name }) => (
          <li key={name} className="member">
            <Avatar name={nameOf(name)} />
            <span>{nameOf(name)}</span>
            {room.owner === user && name !== user && (
              <button
                type="button"
                className="remove"
                aria-label={`Remove ${nameOf(name)}`}
                disabled={isBusy}
                onClick={() => run(() => remove(client, room.id, name))}
              >
                Remove
              </button>
            )}
          </li>
        ))}
        {invited.map(({ guest }) => (
          <li key={`invited ${guest}`} className="invited">
            <Avatar name={guest} />
            <span>{guest}</span>
            <small>invited</small>
          </li>
        ))}
      </ul>
      <NameForm label="Email or user" button="Invite" onName={inviteGuest} />
      <button
        type="button"
        className="leave"
        disabled={isBusy}
        onClick={() => run(() => remove(client, room.id, user))}
      >
        Leave room
      </button>
      {failure && <p role="alert">{failure}</p>}
    </aside>
  );
}
