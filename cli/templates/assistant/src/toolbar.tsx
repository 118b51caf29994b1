import type { Outbox } from "kalam-link/offline";
import { IconButton } from "./icon";
import type { Conversations, Database } from "./schema";
import { useAction } from "./shared/use-action";
import { ShareControls } from "./sharing";
import { oneLine } from "./title";

/** Renames, shares and deletes a conversation. */
export function Toolbar({
  conversation,
  outbox,
}: {
  conversation: Conversations;
  outbox: Outbox<Database>;
}) {
  const { id } = conversation;
  const title = oneLine(conversation.title);
  const { run, failure } = useAction();
  const rename = async (input: HTMLInputElement) => {
    input.value = input.value.trim() || title;
    if (input.value !== title)
      await outbox.update("ai.conversations", { id }, { title: input.value });
  };
  const remove = async () => {
    if (!confirm("Delete this conversation and its shared copy?")) return;
    await outbox.transaction([
      ["DELETE FROM ai.shares WHERE conversation_id = $1", [id]],
    ]);
    await outbox.delete("ai.conversations", { id });
    location.hash = "new";
  };
  return (
    <>
      <input
        key={title}
        aria-label="Title"
        title="Rename"
        defaultValue={title}
        maxLength={100}
        onBlur={({ target }) => run(() => rename(target))}
        onKeyDown={({ key, currentTarget, nativeEvent }) => {
          if (nativeEvent.isComposing) return;
          if (key === "Escape") currentTarget.value = title;
          if (key === "Escape" || key === "Enter") currentTarget.blur();
        }}
      />
      <ShareControls id={id} />
      <IconButton icon="trash" label="Delete" onClick={() => run(remove)} />
      {failure && <p role="alert">{failure}</p>}
    </>
  );
}
