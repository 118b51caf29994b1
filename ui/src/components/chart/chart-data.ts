// Chooses the columns of a chart, and pivots a query's rows into series.
import type { Field } from "kalam-link";
import {
  type Cells,
  cellPreview,
  type RowSet,
  typeName,
} from "~/lib/format-cells";
import type { ChartSettings } from "~/lib/parameters";
import { isNumberType } from "~/lib/sql-text";

export const ROW_NUMBER = "(row number)";
export const ALL_NUMBERS = "(all numbers)";
export const NONE = "(none)";

const SERIES_MAX = 8;
const ROWS_MAX = { time: 100_000, number: 100_000, category: 500 };

export interface ChartData {
  scale: keyof typeof ROWS_MAX;
  /** The ascending x values: seconds since 1970, numbers, or indexes into `categories`. */
  positions: number[];
  categories: string[];
  series: { label: string; values: (number | null)[] }[];
  /** Sentences that name everything that the chart leaves out. */
  omissions: string[];
}

export function isNumber({ name, data_type }: Field): boolean {
  return name !== "_seq" && isNumberType(typeName(data_type));
}

function isTime({ data_type }: Field): boolean {
  return ["TIMESTAMP", "DATETIME", "DATE"].includes(typeName(data_type));
}

/** Completes the settings. A setting that names a column of an earlier query gets the default too. */
export function withDefaults(
  { fields, rows }: RowSet,
  chosen: ChartSettings,
): Required<ChartSettings> {
  const valid = (name: string | undefined, special: string, among = fields) =>
    name === special || among.some((field) => field.name === name)
      ? name
      : undefined;
  const numbers = fields.filter(isNumber);
  const labels = fields.filter(({ data_type }) =>
    ["TEXT", "BOOLEAN", "UUID"].includes(typeName(data_type)),
  );
  const y =
    valid(chosen.y, ALL_NUMBERS, numbers) ??
    numbers.at(-1)?.name ??
    ALL_NUMBERS;
  const x =
    valid(chosen.x, ROW_NUMBER) ??
    (fields.find(isTime) ?? labels[0] ?? numbers.find(({ name }) => name !== y))
      ?.name ??
    ROW_NUMBER;
  const sample = rows.slice(0, ROWS_MAX.category);
  const isGroup = ({ name, index }: Field) =>
    name !== x &&
    new Set(sample.map((cells) => cells[index])).size <= SERIES_MAX;
  return {
    x,
    y,
    split: valid(chosen.split, NONE) ?? labels.find(isGroup)?.name ?? NONE,
  };
}

export function chartData(
  { fields, rows }: RowSet,
  settings: Required<ChartSettings>,
): ChartData {
  const [x, split] = [settings.x, settings.split].map((chosen) =>
    fields.find(({ name }) => name === chosen),
  );
  const ys = fields
    .filter(isNumber)
    .filter((field) =>
      settings.y === ALL_NUMBERS
        ? field !== x && field !== split
        : field.name === settings.y,
    );
  const scale = scaleOf(x, rows);
  const points = rows.slice(0, ROWS_MAX[scale]).map((cells, index) => ({
    cells,
    at: x ? (scale === "category" ? labelOf : numberOf)(cells, x) : index + 1,
  }));
  const placed = points.filter(({ at }) => at !== null);
  const groupOf = (cells: Cells) => (split ? labelOf(cells, split) : "");

  // Rows with the same x value share a slot, unless they are in the same series, where one would hide the other.
  const slots = [...Map.groupBy(placed, ({ at }) => at)].flatMap(
    ([at, same]) => {
      const groups = Map.groupBy(same, ({ cells }) => groupOf(cells));
      const length = [...groups.values()].reduce(
        (most, group) => Math.max(most, group.length),
        0,
      );
      return Array.from({ length }, (_, nth) => ({ at, groups, nth }));
    },
  );
  if (scale !== "category") slots.sort((a, b) => Number(a.at) - Number(b.at));

  // Sorting keeps each series' color while live rows change their order.
  const series = [...new Set(placed.map(({ cells }) => groupOf(cells)))]
    .sort()
    .flatMap((group) => ys.map((y) => ({ group, y })));
  return {
    scale,
    positions: slots.map(({ at }, index) =>
      scale === "category" ? index : Number(at),
    ),
    categories: scale === "category" ? slots.map(({ at }) => String(at)) : [],
    series: series.slice(0, SERIES_MAX).map(({ group, y }) => ({
      label: group && ys.length === 1 ? group : `${group} ${y.name}`.trim(),
      values: slots.map(({ groups, nth }) =>
        numberOf(groups.get(group)?.[nth]?.cells ?? [], y),
      ),
    })),
    omissions: [
      points.length < rows.length &&
        `Showing the first ${points.length.toLocaleString("en")} rows. Use GROUP BY to chart them all.`,
      placed.length < points.length &&
        `Rows without a value for ${settings.x} are left out.`,
      series.length > SERIES_MAX &&
        `Showing ${SERIES_MAX} of ${series.length} series.`,
    ].filter((text) => text !== false),
  };
}

function scaleOf(
  x: Field | undefined,
  rows: readonly Cells[],
): ChartData["scale"] {
  if (!x) return rows.length > ROWS_MAX.category ? "number" : "category";
  if (isTime(x)) return "time";
  // Snowflake ids are labels, because neighbouring ids round to the same number.
  const isId = (cells: Cells) =>
    Math.abs(numberOf(cells, x) ?? 0) > Number.MAX_SAFE_INTEGER;
  return isNumber(x) && !rows.some(isId) ? "number" : "category";
}

function labelOf(cells: Cells, { index, data_type }: Field): string {
  return cellPreview(cells[index], data_type) ?? "NULL";
}

/** Returns a finite number, or a time as seconds since 1970. A live query delivers timestamps as strings. */
function numberOf(cells: Cells, field: Field): number | null {
  const cell = cells[field.index] ?? Number.NaN;
  let number = Number(cell);
  if (field.data_type === "Date") number *= 86_400;
  else if (isTime(field))
    number = typeof cell === "string" ? Date.parse(cell) / 1e3 : number / 1e6;
  return Number.isFinite(number) ? number : null;
}
