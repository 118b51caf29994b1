// Lists the conversations, and searches their titles and messages as the user types.
import { useLiveQuery } from "kalam-link/react";
import { type ComponentProps, useState } from "react";
import { Icon } from "./icon";
import type { Conversations } from "./schema";
import { oneLine } from "./title";

interface Props {
  conversations: readonly Conversations[];
  /** The fragment of the current link. */
  current: string | undefined;
  isOffline: boolean;
  onNavigate: () => void;
}

const HITS = `SELECT DISTINCT conversation_id FROM text_search('ai.messages', 'text', $1)`;

export function ConversationList(props: Props) {
  const [text, setText] = useState("");
  const query = oneLine(text);
  return (
    <>
      <input
        type="search"
        aria-label="Search conversations"
        placeholder="Search"
        value={text}
        onChange={(event) => setText(event.target.value)}
      />
      <nav aria-label="Conversations">
        <Link hash="new" {...props}>
          <Icon name="plus" /> New conversation
        </Link>
        {query ? <Matches query={query} {...props} /> : <Links {...props} />}
      </nav>
    </>
  );
}

/** The device has all titles, so they also match offline. */
function Matches({ query, ...props }: Props & { query: string }) {
  const { rows, status, error } = useLiveQuery(HITS, [`${query}*`], {
    persist: false,
    keepPrevious: true,
  });
  const hits = new Set(
    props.isOffline ? [] : rows.map((row) => row.conversation_id),
  );
  const conversations = props.conversations.filter(
    ({ id, title }) =>
      hits.has(id) ||
      oneLine(title).toLowerCase().includes(query.toLowerCase()),
  );
  return (
    <>
      <Links {...props} conversations={conversations} />
      {error && <p role="alert">{error.message}</p>}
      <output>
        {props.isOffline && "Offline, only titles are searched."}
        {status === "live" && !conversations[0] && "No conversations found."}
      </output>
    </>
  );
}

function Links(props: Props) {
  return props.conversations.map(({ id, title }) => (
    <Link key={id} hash={`conversation=${id}`} {...props}>
      {title}
    </Link>
  ));
}

function Link({
  hash,
  current,
  onNavigate,
  children,
}: Props & ComponentProps<"a"> & { hash: string }) {
  return (
    <a href={`#${hash}`} aria-current={hash === current} onClick={onNavigate}>
      {children}
    </a>
  );
}
