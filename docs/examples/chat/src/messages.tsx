import { useLiveList } from "kalam-link/react";
import { type UIEvent, useLayoutEffect, useRef } from "react";
import { useDisplayNames } from "./display-names";
import { Line } from "./message-line";
import type { Outbox } from "./outbox";
import type { Messages as Message } from "./schema";
import { useMarkRead } from "./unread";

export function Messages(props: {
  room: string;
  user: string;
  outbox: Outbox;
}) {
  const { rows, status, error, hasMore, isLoadingMore, loadMore } =
    useLiveList<Message>({
      table: "chat_app.messages",
      where: "room = $1 AND NOT is_draft",
      params: [props.room],
      by: "id",
      descending: true,
      pageSize: 200,
    });
  const names = useDisplayNames(props.room);
  useMarkRead(props.room, status === "live" ? rows[0]?.id : undefined);
  const unsent = props.outbox.unsent.filter(({ room }) => room === props.room);
  // The list is anchored at the bottom, so loading older rows does not shift it, and it stays on the latest message.
  const history = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    if (unsent.length > 0) history.current?.scrollTo({ top: 0 });
  }, [unsent.length]);
  const scrolled = ({ currentTarget: box }: UIEvent) => {
    if (box.scrollHeight + box.scrollTop < 2 * box.clientHeight) loadMore();
  };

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
            authorName={names.get(message.author) ?? message.author}
            isOwn={message.author === props.user}
            isFirst={all[index - 1]?.author !== message.author}
          />
        ))}
        {unsent.map(({ id, body, attachment, failure }) => (
          <li key={id} className="message own unsent">
            <div className="bubble">
              {attachment && (
                <div className="attachment">{attachment.name}</div>
              )}
              {body}
              <small>{failure ?? "sending"}</small>
            </div>
          </li>
        ))}
      </ol>
    </section>
  );
}
