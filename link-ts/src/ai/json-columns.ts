// Gives the JSON columns of a message one form, whatever the client's `values` option. Rows are compared by this text.
import type { Queries, QueryOptions } from "kalam-link";
import { jsonSources } from "../json-values.js";
import { isPending, pendingRows } from "../pending-rows.js";
import type { MessageRow } from "./rows.js";

const JSON_COLUMNS = ["parts", "metadata", "body"];

/** The result for each decoded row, so that an unchanged row keeps its identity. */
const converted = new WeakMap<MessageRow, MessageRow>();

/** Returns the row with the text of its JSON columns. */
export function withJsonText(row: MessageRow): MessageRow {
  // A string is already JSON text.
  const parsed = JSON_COLUMNS.filter(
    (name) => typeof (row[name] ?? "") !== "string",
  );
  if (parsed.length === 0) return row;
  const known = converted.get(row);
  if (known) return known;
  const copy = { ...row };
  for (const name of parsed)
    copy[name] =
      jsonSources().get(row[name] as object) ?? JSON.stringify(row[name]);
  if (isPending(row)) pendingRows().add(copy);
  converted.set(row, copy);
  return copy;
}

/** Returns the first row of a query of `ai.messages`. */
export async function queryMessage(
  db: Queries,
  sql: string,
  params: readonly unknown[],
  options: QueryOptions,
): Promise<MessageRow | undefined> {
  const row = await db.queryOne<MessageRow>(sql, params, options);
  return row && withJsonText(row);
}
