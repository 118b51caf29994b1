import type { Outbox } from "kalam-link/offline";
import { useLiveList, useLiveQuery } from "kalam-link/react";
import { useEffect, useLayoutEffect, useRef } from "react";
import { useDisplayNames } from "./display-names";
import { Line } from "./message-line";
import { useUnsent } from "./outbox";
import { useMarkRead } from "./unread";

const RECENT =
  "SELECT * FROM chat_app.messages WHERE room = $1 AND NOT is_draft ORDER BY id DESC LIMIT 50";

export function Messages(props: {
  room: string;
  user: string;
  outbox: Outbox;
}) {
  const {
    rows: loaded,
    status,
    error,
    hasMore,
    isLoadingMore,
    loadMore,
  } = useLiveList({
    table: "chat_app.messages",
    where: "room = $1 AND NOT is_draft",
    params: [props.room],
    by: "id",
    descending: true,
    pageSize: 200,
  });
  // A list needs the server. Until it has loaded, the stored result of a query is shown instead.
  const recent = useLiveQuery(RECENT, [props.room]);
  const rows = status === "loading" ? recent.rows : loaded;
  const nameOf = useDisplayNames(props.room);
  useMarkRead(props.room, status === "live" ? rows[0]?.id : undefined);
  const unsent = useUnsent(props.outbox).filter(
    ({ room, clientId }) =>
      room === props.room && !rows.some((row) => row.client_id === clientId),
  );
  // The list is anchored at the bottom, so loading older rows does not shift it, and it stays on the latest message.
  const history = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (unsent.length > 0) history.current?.scrollTo({ top: 0 });
  }, [unsent.length]);
  const scrolled = () => {
    const box = history.current;
    if (box && box.scrollHeight + box.scrollTop < 2 * box.clientHeight)
      loadMore();
  };
  // The user may have scrolled to the top while the list was loading, and no further scroll event follows.
  useEffect(() => {
    if (status === "live" && hasMore && !isLoadingMore) scrolled();
  });

  if (error) return <p role="alert">{error.message}</p>;
  const isEmpty = status === "live" && rows.length + unsent.length === 0;
  return (
    <section
      className="history"
      aria-label="History"
      // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard can scroll only an element that takes the focus.
      tabIndex={0}
      ref={history}
      onScroll={scrolled}
    >
      <ol
        className="messages"
        aria-busy={status === "loading" || isLoadingMore}
      >
        {hasMore && <li className="hint">Loading older messages</li>}
        {isEmpty && <li className="hint">No messages yet.</li>}
        {rows.toReversed().map((message, index, all) => (
          <Line
            key={String(message.id)}
            message={message}
            authorName={nameOf(message.author)}
            isOwn={message.author === props.user}
            isFirst={all[index - 1]?.author !== message.author}
          />
        ))}
        {unsent.map(({ writeId, body, attachment, failure }) => (
          <li key={writeId} className="message own unsent">
            <div className="bubble">
              {attachment && (
                <div className="attachment">{attachment.name}</div>
              )}
              {body}
              <small>{failure ?? "sending"}</small>
              {failure && (
                <button
                  type="button"
                  onClick={() => props.outbox.dismiss(writeId)}
                >
                  Discard
                </button>
              )}
            </div>
          </li>
        ))}
      </ol>
    </section>
  );
}
