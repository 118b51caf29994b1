import type { Outbox } from "kalam-link/offline";
import { useKalam, useLiveQuery } from "kalam-link/react";
import { Fragment, useState } from "react";
import { Avatar } from "./avatar";
import { Composer } from "./composer";
import { Drafts } from "./drafts";
import { Invitations } from "./invitations";
import { createRoom } from "./membership";
import { Messages } from "./messages";
import { NameForm } from "./name-form";
import { Online } from "./online";
import { People } from "./room-members";
import { Typing } from "./typing";
import { useUnreadCounts } from "./unread";

const STATUS = {
  loading: "Loading",
  live: "Live",
  catching_up: "Catching up",
  offline: "Offline, reconnecting",
  failed: "Stopped",
};

const SET_DISPLAY_NAME = `INSERT INTO chat_app.profiles (display_name) VALUES ($1)
  ON CONFLICT (name) DO UPDATE SET display_name = excluded.display_name`;

export function Chat(props: {
  user: string;
  email: string | null;
  outbox: Outbox;
  onSignOut: () => void;
}) {
  const { user, email, outbox } = props;
  const client = useKalam();
  // No WHERE clause is needed: row-level security returns the user's rooms, and the list updates as they join or leave.
  const { rows: rooms, status } = useLiveQuery(
    "SELECT * FROM chat_app.rooms ORDER BY name",
  );
  const [chosen, choose] = useState<string>();
  const room = rooms.find(({ id }) => id === chosen) ?? rooms[0];
  const unread = useUnreadCounts();
  return (
    <div className="chat">
      <nav>
        <h1>Chat</h1>
        <ul>
          {rooms.map(({ id, name }) => (
            <li key={id}>
              <button
                type="button"
                aria-current={id === room?.id}
                onClick={() => choose(id)}
              >
                <span># {name}</span>
                {id !== room?.id && unread.has(id) && (
                  <span className="unread" title="Unread messages">
                    {String(unread.get(id))}
                  </span>
                )}
              </button>
            </li>
          ))}
        </ul>
        <NameForm
          label="New room"
          button="Create"
          onName={(name) => createRoom(client, name).then(choose)}
        />
        <Invitations email={email} onJoined={choose} />
        <footer>
          <Avatar name={email ?? user} />
          <strong>{email ?? user}</strong>
          <button type="button" onClick={props.onSignOut}>
            Sign out
          </button>
        </footer>
        <NameForm
          label="Display name"
          button="Set"
          onName={(name) => client.query(SET_DISPLAY_NAME, [name])}
        />
      </nav>
      <header>
        <div>
          <h2>{room ? `# ${room.name}` : "Welcome"}</h2>
          {room && <Online key={room.id} room={room.id} />}
        </div>
        <output className="status" data-status={status}>
          {STATUS[status]}
        </output>
      </header>
      {room ? (
        <Fragment key={room.id}>
          <main>
            <Messages room={room.id} user={user} outbox={outbox} />
            <Typing room={room.id} user={user} />
            <Drafts room={room.id} />
            <Composer room={room} user={user} outbox={outbox} />
          </main>
          <People room={room} user={user} />
        </Fragment>
      ) : (
        <main className="nowhere" hidden={status === "loading"}>
          <h3>You have not joined any rooms yet</h3>
          <p>Rooms are private. Create one, or wait for an invitation.</p>
        </main>
      )}
    </div>
  );
}
