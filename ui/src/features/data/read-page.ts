// Reads a page of a table. If the page exceeds the server's limits, it is read again with large values truncated.
// Truncation is only a fallback, because it makes the server scan the whole table.
import { type KalamClient, KalamError } from "kalam-link";
import { type Cells, type RowSet, rowSetOf } from "~/lib/format-cells";
import { identifier, isTextType } from "~/lib/sql-text";
import {
  type Column,
  type Order,
  rowCondition,
  select,
  type Target,
  withImpersonation,
} from "./row-statements";

export const PAGE_ROWS = 200;
/** The preview length in characters, bytes or elements. One extra is read to detect truncation. */
const PREVIEW_LENGTH = 1_000;

export interface PageQuery {
  target: Target;
  conditions: string[];
  order: Order | null;
  skipped: number;
}

export interface Page extends RowSet {
  /** The query that these rows came from. */
  query: PageQuery;
  hasNext: boolean;
  isTruncated: boolean;
}

export async function readPage(
  client: KalamClient,
  query: PageQuery,
  signal: AbortSignal,
): Promise<Page> {
  const { target, conditions, order, skipped } = query;
  const sql = (list?: string) =>
    withImpersonation(
      target,
      `${select(target, conditions, order, list)} LIMIT ${PAGE_ROWS + 1} OFFSET ${skipped}`,
    );
  const page = ({ fields, rows }: RowSet, isTruncated: boolean): Page => ({
    fields,
    rows: rows.slice(0, PAGE_ROWS),
    query,
    hasNext: rows.length > PAGE_ROWS,
    isTruncated,
  });
  try {
    return page(rowSetOf(await client.query(sql(), [], { signal })), false);
  } catch (error) {
    if (!(error instanceof KalamError && error.code === "RESULT_TOO_LARGE"))
      throw error;
  }
  // A truncated value may have another type, so the second statement supplies the fields.
  const names = target.columns.map(({ column_name }) =>
    identifier(column_name),
  );
  const fields = `${select(target, [], null, names.join(", "))} LIMIT 0`;
  const response = await client.query(
    `${sql(previews(target))}; ${withImpersonation(target, fields)}`,
    [],
    { signal },
  );
  return page(
    { ...rowSetOf(response, 1), rows: rowSetOf(response).rows },
    true,
  );
}

/** Returns the row with the whole value of one cell, or `undefined` if the page already has that value. */
export function completeCell(
  client: KalamClient,
  page: Page,
  cells: Cells,
  index: number,
): Promise<Cells> | undefined {
  const length = (cells[index] as { length?: number } | null)?.length ?? 0;
  return page.isTruncated && length > PREVIEW_LENGTH
    ? readCell(client, page, cells, index).then((cell) =>
        cells.with(index, cell),
      )
    : undefined;
}

async function readCell(
  client: KalamClient,
  page: Page,
  cells: Cells,
  index: number,
): Promise<unknown> {
  const { target, conditions, order, skipped } = page.query;
  const name = identifier(page.fields[index]?.name ?? "");
  const key = rowCondition(target, page, cells);
  // A view has no key. Its row is found by position, and the previews confirm that it is the same row.
  const sql = key
    ? select(target, [key], null, name)
    : `${select(target, conditions, order, `${name} AS _whole, ${previews(target)}`)} LIMIT 1 OFFSET ${skipped + page.rows.indexOf(cells)}`;
  const [row] = rowSetOf(
    await client.query(withImpersonation(target, sql)),
  ).rows;
  if (!row || (!key && JSON.stringify(row.slice(1)) !== JSON.stringify(cells)))
    throw new Error("The row has changed. Refresh the page and try again.");
  return row[0];
}

/** A preview keeps its column's name. ORDER BY therefore sorts by the preview, which fits in the server's memory. */
function previews({ columns }: Target): string {
  return columns
    .map((column) => {
      const name = identifier(column.column_name);
      const preview = previewOf(name, column);
      return preview ? `${preview} AS ${name}` : name;
    })
    .join(", ");
}

/** Keys stay whole, because they identify the row. */
function previewOf(
  name: string,
  { data_type: type, primary_key }: Column,
): string | undefined {
  const length = PREVIEW_LENGTH + 1;
  if (primary_key) return undefined;
  if (isTextType(type) || /^JSONB?$/.test(type))
    return `left(CAST(${name} AS TEXT), ${length})`;
  if (type === "BYTES")
    return `decode(left(encode(${name}, 'hex'), ${2 * length}), 'hex')`;
  if (type.startsWith("EMBEDDING")) return `array_slice(${name}, 1, ${length})`;
  return undefined;
}
