import type { DataType, Field } from "kalam-link";
import { ArrowDown, ArrowUp, KeyRound } from "lucide-react";
import type { ReactNode } from "react";
import { cellPreview, type RowSet, typeName } from "~/lib/format-cells";
import { isNumberType, isUuid } from "~/lib/sql-text";

export interface Sorting {
  order: { column: string; direction: "ascending" | "descending" } | null;
  onSort: (column: string) => void;
}

const CHAR_PX = 7.6;
const WIDTH_PX = { min: 80, max: 440, text: 640 };
/** The part of a UUID that is shown beside a long text. */
const SHORT_UUID_CHARS = 10;
const SAMPLED_ROWS = 50;

/** A TIMESTAMP has no time zone, and is shown as it is stored. */
function typeLabel(type: DataType): string {
  return type === "DateTime" ? "datetime, UTC" : typeName(type).toLowerCase();
}

/** Returns column widths that fit the heading and a sample of the first and last rows. */
export function autoColumnWidths({ fields, rows }: RowSet): number[] {
  const sample = [...rows.slice(0, SAMPLED_ROWS), ...rows.slice(-SAMPLED_ROWS)];
  const pixels = (chars: number) => Math.round(chars * CHAR_PX + 26);
  const columns = fields.map(({ name, data_type }, index) => {
    const values = sample.flatMap(
      (cells) => cellPreview(cells[index], data_type) ?? [],
    );
    const width = pixels(Math.max(0, ...values.map(({ length }) => length)));
    return {
      heading: pixels(name.length + typeLabel(data_type).length + 5),
      width,
      hasUuids: values.every(isUuid),
      isLongText: data_type === "Text" && width > WIDTH_PX.max,
    };
  });
  const shortensUuids =
    columns.some(({ isLongText }) => isLongText) &&
    columns.some(({ hasUuids, width }) => hasUuids && width > WIDTH_PX.min);
  return columns.map(({ heading, width, hasUuids, isLongText }) => {
    const wanted = shortensUuids && hasUuids ? pixels(SHORT_UUID_CHARS) : width;
    const max = shortensUuids && isLongText ? WIDTH_PX.text : WIDTH_PX.max;
    return Math.min(Math.max(wanted, heading, WIDTH_PX.min), max);
  });
}

export function GridHeader({
  fields,
  sorting,
  onResize,
}: {
  fields: readonly Field[];
  sorting?: Sorting;
  onResize: (name: string, width: number) => void;
}): ReactNode {
  return (
    <thead>
      <tr aria-rowindex={1}>
        <th scope="col" className="gutter">
          <span className="unseen">Row</span>
        </th>
        {fields.map(({ name, index, data_type, flags }) => {
          const direction =
            sorting?.order?.column === name
              ? sorting.order.direction
              : undefined;
          const Arrow = direction === "ascending" ? ArrowUp : ArrowDown;
          const heading = (
            <>
              {flags?.includes("pk") && <KeyRound aria-hidden />}
              {name} <small>{typeLabel(data_type)}</small>
              {direction && <Arrow aria-hidden />}
            </>
          );
          return (
            <th
              key={index}
              scope="col"
              aria-sort={direction}
              className={
                isNumberType(typeName(data_type)) ? "number" : undefined
              }
            >
              {sorting ? (
                <button
                  type="button"
                  title={`Sort by ${name}`}
                  onClick={() => sorting.onSort(name)}
                >
                  {heading}
                </button>
              ) : (
                <span>{heading}</span>
              )}
              <i
                onPointerDown={(event) =>
                  event.currentTarget.setPointerCapture(event.pointerId)
                }
                onPointerMove={({
                  currentTarget: handle,
                  pointerId,
                  clientX,
                }) => {
                  if (handle.hasPointerCapture(pointerId))
                    onResize(
                      name,
                      Math.max(
                        WIDTH_PX.min,
                        clientX -
                          (
                            handle.parentElement as HTMLElement
                          ).getBoundingClientRect().left,
                      ),
                    );
                }}
              />
            </th>
          );
        })}
      </tr>
    </thead>
  );
}
