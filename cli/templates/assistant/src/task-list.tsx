// The task list. The model's changes arrive through the same live query as those of other devices.
import type { Outbox } from "kalam-link/offline";
import { useLiveQuery } from "kalam-link/react";
import { type SubmitEvent, useState } from "react";
import { today } from "./dates";
import { IconButton } from "./icon";
import type { Database, Tasks } from "./schema";
import { useAction } from "./shared/use-action";

// The table `ai.tasks` enforces the same limit.
const TITLE_CHARACTERS_MAX = 200;

export function TaskList({ outbox }: { outbox: Outbox<Database> }) {
  const { rows, status } = useLiveQuery(
    "SELECT * FROM ai.tasks ORDER BY position",
    [],
    {
      optimistic: {
        table: "ai.tasks",
        map: (row) => ({
          ...row,
          due: row.due ?? null,
          done: row.done ?? false,
          position: row.position ?? 2n ** 63n - 1n,
        }),
      },
    },
  );
  const [text, setText] = useState("");
  const { run, failure } = useAction();
  function add(event: SubmitEvent) {
    event.preventDefault();
    const task = { id: crypto.randomUUID(), title: text.trim(), due: today() };
    if (task.title) run(() => outbox.insert("ai.tasks", task));
    setText("");
  }
  return (
    <section id="tasks" popover="auto" aria-label="Tasks">
      <h2>Tasks</h2>
      <form onSubmit={add}>
        <input
          aria-label="New task"
          placeholder="Add a task for today"
          maxLength={TITLE_CHARACTERS_MAX}
          value={text}
          onChange={({ target }) => setText(target.value)}
        />
      </form>
      {failure && <p role="alert">{failure}</p>}
      {status === "live" && !rows[0] && (
        <small>
          The assistant can change this list, and you can undo that.
        </small>
      )}
      <ul>
        {rows.map(({ id, ...task }) => (
          <Task
            key={id}
            {...task}
            onChange={(values) =>
              run(() => outbox.update("ai.tasks", { id }, values))
            }
            onDelete={() => run(() => outbox.delete("ai.tasks", { id }))}
          />
        ))}
      </ul>
    </section>
  );
}

type Values = Pick<Tasks, "title" | "due" | "done">;

function Task({
  title,
  due,
  done,
  onChange,
  onDelete,
}: Values & {
  onChange: (values: Partial<Values>) => void;
  onDelete: () => void;
}) {
  // What the user is typing takes precedence over the stored row.
  const [draft, setDraft] = useState<{ title?: string; due?: string }>({});
  function saveTitle() {
    const typed = draft.title?.trim();
    if (typed && typed !== title) onChange({ title: typed });
    setDraft({});
  }
  return (
    <li>
      <input
        type="checkbox"
        aria-label={`Done: ${title}`}
        checked={done}
        onChange={({ target }) => onChange({ done: target.checked })}
      />
      <input
        aria-label={`Task: ${title}`}
        maxLength={TITLE_CHARACTERS_MAX}
        value={draft.title ?? title}
        onChange={({ target }) => setDraft({ title: target.value })}
        onBlur={saveTitle}
        onKeyDown={({ key, currentTarget, nativeEvent }) => {
          if (key === "Enter" && !nativeEvent.isComposing) currentTarget.blur();
        }}
      />
      <IconButton icon="trash" label={`Delete: ${title}`} onClick={onDelete} />
      <input
        type="date"
        aria-label={`Due: ${title}`}
        max="9999-12-31"
        value={draft.due ?? due ?? ""}
        onChange={({ target: { value, validity } }) => {
          setDraft({ due: value });
          if (validity.valid) onChange({ due: value || null });
        }}
        onBlur={() => setDraft({})}
      />
    </li>
  );
}
