// Charts a query's result: lines over times and numbers, and bars over other values.
import { ChartLine } from "lucide-react";
import { type ReactNode, useMemo, useRef } from "react";
import UPlot from "uplot";
import { type RowSet, timestampText } from "~/lib/format-cells";
import type { ChartSettings } from "~/lib/parameters";
import { SelectField, Switcher } from "../fields";
import { Empty } from "../placeholders";
import {
  ALL_NUMBERS,
  type ChartData,
  chartData,
  isNumber,
  NONE,
  ROW_NUMBER,
  withDefaults,
} from "./chart-data";
import { COLORS, Plot, type PlotOptions } from "./plot";

export interface ChartProps {
  chart: ChartSettings | undefined;
  onChartChange: (chart: ChartSettings | undefined) => void;
}

const CHAR_PX = 7;
/** The share of a category's width that its bars fill. */
const BARS_WIDTH = 0.7;
const DAY = "{YYYY}-{MM}-{DD}";
/** uPlot's tick formats: the smallest interval in seconds, the label, and its suffix in a new year, month and day. */
const TIME_TICKS = [
  [86_400, DAY, null, null, null, null, null, null, 1],
  ...[
    [60, "{HH}:{mm}"],
    [1, "{HH}:{mm}:{ss}"],
    [0.001, "{mm}:{ss}.{fff}"],
  ].map((tick) => [...tick, ...Array(3).fill(`\n${DAY}`), null, null, null, 1]),
];

export function ChartSwitcher({ chart, onChartChange }: ChartProps): ReactNode {
  return (
    <Switcher
      label="Result view"
      options={["Table", "Chart"]}
      value={chart ? "Chart" : "Table"}
      onChange={(view) =>
        onChartChange(view === "Chart" ? { ...chart } : undefined)
      }
    />
  );
}

export function ResultChart({
  set,
  chart,
  onChartChange,
}: ChartProps & { set: RowSet }): ReactNode {
  const settings = withDefaults(set, chart ?? {});
  const { x, y, split } = settings;
  const data = useMemo(
    () => chartData(set, { x, y, split }),
    [set, x, y, split],
  );
  const select = (
    label: string,
    setting: keyof ChartSettings,
    special: string,
    fields = set.fields,
  ) => (
    <SelectField
      label={label}
      options={[...new Set(fields.map(({ name }) => name)), special]}
      value={settings[setting]}
      onChange={(name) => onChartChange({ ...chart, [setting]: name })}
    />
  );
  return (
    <>
      <div className="bar chart-settings">
        {select("X axis", "x", ROW_NUMBER)}
        {select("Y axis", "y", ALL_NUMBERS, set.fields.filter(isNumber))}
        {select("Split by", "split", NONE)}
      </div>
      {data.omissions.length > 0 && (
        <p className="banner">{data.omissions.join(" ")}</p>
      )}
      {data.series.length > 0 ? (
        <SeriesPlot
          key={JSON.stringify([
            x,
            data.scale,
            data.series.map(({ label }) => label),
          ])}
          x={x}
          y={y}
          data={data}
        />
      ) : (
        <Empty icon={ChartLine} title="Nothing to chart">
          A chart needs at least one row and a numeric column, such as count(*).
        </Empty>
      )}
    </>
  );
}

/** Keeps one chart while the values change. The caller's `key` replaces it when the series change. */
function SeriesPlot({
  x,
  y,
  data,
}: {
  x: string;
  y: string;
  data: ChartData;
}): ReactNode {
  const latest = useRef(data);
  latest.current = data;
  const options = useMemo(() => optionsOf(x, () => latest.current), [x]);
  return (
    <Plot
      label={`${data.scale === "category" ? "Bar" : "Line"} chart of ${y} by ${x}`}
      options={options}
      data={[data.positions, ...data.series.map(({ values }) => values)]}
    />
  );
}

function optionsOf(x: string, data: () => ChartData): PlotOptions {
  const { scale, series } = data();
  const hasBars = scale === "category";
  const xText = {
    time: (seconds: number) =>
      `${timestampText(Math.round(seconds * 1e6))} UTC`,
    number: numberText,
    category: (index: number) => data().categories[index] ?? "",
  }[scale];
  const xAxes: Record<typeof scale, UPlot.Axis> = {
    time: { size: 42, space: 85, values: TIME_TICKS },
    number: { size: 28, space: 85 },
    category: {
      size: 28,
      incrs: [1, 2, 5, 10, 20, 50, 100, 500],
      grid: { show: false },
      values: (_, ticks, __, spacePx) =>
        ticks.map((tick) => truncated(xText(tick), spacePx / CHAR_PX)),
    },
  };
  return {
    padding: [16, 36, 0, 0],
    scales: {
      x: {
        time: scale === "time",
        range: ({ data: [positions] }) => {
          if (hasBars) return [-0.5, positions.length - 0.5];
          const [first = 0, last = 0] = [positions[0], positions.at(-1)];
          // uPlot loops forever if the step between two ticks is below the precision of their values.
          const margin = Math.max(
            Math.abs(last) * 1e-12,
            first === last ? 30 : 0,
          );
          return [first - margin, last + margin];
        },
      },
      // The length of a bar is its value, so the scale must include zero.
      y: hasBars
        ? {
            range: (_, min, max) => [
              Math.min(min, 0) * 1.1,
              Math.max(max, 0) * 1.1 || Number(min >= 0),
            ],
          }
        : {},
    },
    axes: [
      xAxes[scale],
      {
        values: (_, ticks) => ticks.map(numberText),
        size: (_, labels) =>
          24 +
          CHAR_PX * Math.max(3, ...(labels ?? []).map(({ length }) => length)),
      },
    ],
    series: [
      { label: x, value: (_, value) => (value === null ? "–" : xText(value)) },
      ...series.map(
        ({ label }, index): UPlot.Series => ({
          label,
          stroke: COLORS[index],
          ...(hasBars
            ? barStyle(index, series.length)
            : { width: 2, spanGaps: true }),
          // Show a line's last value when the pointer is not over the chart.
          value(_, value, __, at) {
            const shown =
              at === null && !hasBars
                ? data().series[index]?.values.findLast((one) => one !== null)
                : value;
            return typeof shown === "number" ? numberText(shown) : "";
          },
        }),
      ),
    ],
  };
}

/** Places the bars of one series beside those of the others. */
function barStyle(index: number, count: number): UPlot.Series {
  const width = BARS_WIDTH / count;
  return {
    width: 0,
    fill: COLORS[index],
    points: { show: false },
    paths: UPlot.paths.bars?.({
      disp: {
        x0: {
          unit: 1,
          values: (plot) =>
            Array.from(
              plot.data[0],
              (at) => at - BARS_WIDTH / 2 + index * width,
            ),
        },
        size: { unit: 1, values: () => [width * 0.92] },
      },
    }),
  };
}

function numberText(number: number): string {
  if (Math.abs(number) > Number.MAX_SAFE_INTEGER) return number.toPrecision(4);
  return number.toLocaleString(
    "en",
    Math.abs(number) < 1
      ? { maximumSignificantDigits: 4 }
      : { maximumFractionDigits: 4 },
  );
}

function truncated(text: string, chars: number): string {
  return text.length > chars ? `${text.slice(0, chars - 1)}…` : text;
}
