import { memo, type ReactNode } from "react";
import { ScrollArea } from "~/components/code";
import { Badge } from "~/components/page-elements";
import { timeOfDay } from "~/lib/format";
import { type Cells, cellText } from "~/lib/format-cells";
import type { Change } from "./query-watcher";

const TONES = { insert: "good", update: "warning", delete: "bad" } as const;
const VALUE_CHARS_MAX = 60;

/** Summarizes a change. For an update, it shows only the key and the changed columns. */
function describe({ cells, old, fields }: Change): string {
  return fields
    .flatMap(({ name, data_type, flags }, index) => {
      const text = (row: Cells) => cellText(row[index], data_type) ?? "NULL";
      const short = (row: Cells) => text(row).slice(0, VALUE_CHARS_MAX);
      if (old && text(old) !== text(cells))
        return `${name}: ${short(old)} → ${short(cells)}`;
      return !old || flags?.includes("pk") ? `${name}: ${short(cells)}` : [];
    })
    .join(", ");
}

const Entry = memo(({ change }: { change: Change }) => (
  <li>
    <div className="spread">
      <Badge tone={TONES[change.kind]}>{change.kind}</Badge>
      <small>{timeOfDay(change.at)}</small>
    </div>
    <code>{describe(change)}</code>
  </li>
));

export function ChangeLog({ log }: { log: Change[] }): ReactNode {
  return (
    <ScrollArea className="side changes" label="Changes">
      <h2>Recent changes</h2>
      {log.length === 0 ? (
        <p className="none">
          No changes yet. Write to the table from another window or the shell.
        </p>
      ) : (
        <ol>
          {log.map((change) => (
            <Entry key={change.id} change={change} />
          ))}
        </ol>
      )}
    </ScrollArea>
  );
}
