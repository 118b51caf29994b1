// A page that uses every hook. The tests click its buttons.
import type { KalamClient } from "kalam-link";
import {
  KalamProvider,
  useKalam,
  useLiveQuery,
  useQuery,
} from "kalam-link/react";
import { Activity, StrictMode, useState } from "react";
import { createRoot } from "react-dom/client";

declare global {
  /** The output of selected components on each render. */
  var shown: string[];
}

globalThis.shown = [];

interface Note {
  id: bigint;
  room: string;
  body: string;
}

function Live({ room }: { room: string }) {
  const { rows, status, error } = useLiveQuery<Note>(
    "SELECT * FROM hooks.notes WHERE room = $1 ORDER BY id",
    [room],
    { keepPrevious: true },
  );
  globalThis.shown.push(`${room} ${status} ${rows[0]?.body}`);
  return (
    <p id="live" data-status={status}>
      {error?.code}
      {rows.map(({ body }) => body).join(",")}
    </p>
  );
}

function Once() {
  const { rows, isLoading, error, refetch } = useQuery<Note>(
    "SELECT * FROM hooks.notes ORDER BY id",
  );
  return (
    <p id="once" data-loading={isLoading}>
      {error?.code}
      {rows.length}
      <button id="refetch" type="button" onClick={refetch}>
        again
      </button>
    </p>
  );
}

/** Records what it rendered for each room. */
function Chosen({ room }: { room: string }) {
  const { rows, isLoading } = useQuery<Note>(
    "SELECT * FROM hooks.notes WHERE room = $1 ORDER BY id LIMIT 1",
    [room],
  );
  const text = `${room} ${isLoading ? "…" : rows.map(({ body }) => body)}`;
  globalThis.shown.push(text);
  return <p id="chosen">{text}</p>;
}

function Failing() {
  const live = useLiveQuery("SELECT * FROM hooks.nothing");
  const once = useQuery("SELECT * FROM hooks.nothing");
  return (
    <p id="failing">
      {live.status} {live.error?.code} {once.error?.code}
    </p>
  );
}

/** Passes new parameter objects on every render. */
function Objects() {
  const sql = "SELECT * FROM hooks.notes WHERE body = $1";
  const live = useLiveQuery(sql, [{ a: [1] }]);
  const once = useQuery(sql, [{ a: [1] }]);
  return (
    <p id="objects">
      {live.rows.length} {once.rows.length}
    </p>
  );
}

/** Passes the same array on every render, with other values. */
function Modified({ room }: { room: string }) {
  const [params] = useState<string[]>([]);
  params[0] = room;
  const { rows } = useLiveQuery<Note>(
    "SELECT * FROM hooks.notes WHERE room = $1",
    params,
  );
  return <p id="modified">{rows[0]?.room}</p>;
}

/** Shows the number of notes in each wing. */
function Counts() {
  const { rows } = useLiveQuery<{ name: string; notes: bigint }>(
    "SELECT upper(room) AS name, count(*) AS notes FROM hooks.notes WHERE room LIKE 'wing%' GROUP BY room ORDER BY notes DESC",
  );
  return (
    <p id="counts">
      {rows.map(({ name, notes }) => `${name} ${notes}`).join()}
    </p>
  );
}

function Shelf() {
  const { rows, status } = useLiveQuery(
    "SELECT * FROM hooks.notes WHERE room = 'shelf'",
  );
  const text = `${status} ${rows.length}`;
  globalThis.shown.push(text);
  return <p id="shelf">{text}</p>;
}

function Hidden() {
  const [isHidden, setIsHidden] = useState(false);
  return (
    <>
      <Activity mode={isHidden ? "hidden" : "visible"}>
        <Shelf />
      </Activity>
      <button id="hide" type="button" onClick={() => setIsHidden(!isHidden)}>
        hide
      </button>
    </>
  );
}

function Page() {
  const client = useKalam();
  const [room, setRoom] = useState("lobby");
  const [isThere, setIsThere] = useState(true);
  return (
    <>
      {isThere && <Live room={room} />}
      <Once />
      <Chosen room={room} />
      <Failing />
      <Objects />
      <Modified room={room} />
      <Counts />
      <Hidden />
      <button id="room" type="button" onClick={() => setRoom("attic")}>
        attic
      </button>
      <button id="leave" type="button" onClick={() => setIsThere(false)}>
        leave
      </button>
      <button
        id="add"
        type="button"
        onClick={() =>
          client.insert("hooks.notes", { id: 10n, room, body: "added" })
        }
      >
        add
      </button>
    </>
  );
}

export function show(client: KalamClient, place: HTMLElement) {
  createRoot(place).render(
    <StrictMode>
      <KalamProvider client={client}>
        <Page />
      </KalamProvider>
    </StrictMode>,
  );
}
