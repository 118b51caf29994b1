import type { ReactNode } from "react";
import { ScrollArea } from "./code";

export const LIST_ROWS_MAX = 200;

interface Props<T> {
  label: string;
  items: readonly T[];
  keyOf: (item: T) => string;
  /** The cell renderers, keyed by column heading. */
  columns: Record<string, (item: T) => ReactNode>;
  actions?: false | ((item: T) => ReactNode);
  /** The text for an empty list. It should suggest a next step. */
  empty: string;
  /** Whether the screen has a search field. If so, a long list is truncated. */
  isSearchable?: boolean;
}

/** A short table with action buttons in each row. On a narrow screen, each row is laid out as a block. */
export function List<T>({
  label,
  items,
  keyOf,
  columns,
  actions,
  empty,
  isSearchable,
}: Props<T>): ReactNode {
  if (items.length === 0) return <p className="none">{empty}</p>;
  const shown = isSearchable ? items.slice(0, LIST_ROWS_MAX) : items;
  return (
    <ScrollArea className="list" label={label}>
      <table>
        <thead>
          <tr>
            {Object.keys(columns).map((heading) => (
              <th key={heading}>{capitalized(heading)}</th>
            ))}
            {actions && (
              <th>
                <span className="unseen">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {shown.map((item) => (
            <tr key={keyOf(item)}>
              {Object.entries(columns).map(([heading, cell]) => (
                <td key={heading} data-heading={capitalized(heading)}>
                  {cell(item)}
                </td>
              ))}
              {actions && (
                <td>
                  <div className="actions">{actions(item)}</div>
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
      {shown.length < items.length && (
        <p className="none">
          Showing the first {LIST_ROWS_MAX}. Search to find the rest.
        </p>
      )}
    </ScrollArea>
  );
}

function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
