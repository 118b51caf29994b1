import { type ReactNode, useMemo } from "react";
import type UPlot from "uplot";
import { COLORS, Plot, type PlotOptions } from "~/components/chart/plot";
import { Section } from "~/components/page-elements";
import "./chart.css";

export type Sample = Record<string, string | number | null>;

export interface Metric {
  title: string;
  format: (value: number) => string;
  /** The `system.metrics` columns to plot, keyed by label. */
  lines: Record<string, string>;
}

const SPAN_SECONDS_MIN = 30;

function optionsOf({ format, lines }: Metric): PlotOptions {
  return {
    scales: {
      x: {
        range: (_, first, last) => [
          Math.min(first, last - SPAN_SECONDS_MIN),
          last,
        ],
      },
      y: { range: (_, __, max) => [0, Math.max(max * 1.15, 4)] },
    },
    axes: [
      { size: 26, space: 90, values: "{HH}:{mm}:{ss}" },
      {
        size: 62,
        values: (_, ticks) => ticks.map((tick) => format(tick)),
      },
    ],
    series: [
      { label: "Time (UTC)", value: "{HH}:{mm}:{ss}" },
      ...Object.keys(lines).map(
        (label, index): UPlot.Series => ({
          label,
          width: 2,
          stroke: COLORS[index],
          fill: index === 0 ? `${COLORS[0]}22` : undefined,
          // Show the latest value when the pointer is not over the chart.
          value(plot, value, line, at) {
            const shown = at === null ? plot.data[line]?.at(-1) : value;
            return typeof shown === "number" ? format(shown) : "–";
          },
        }),
      ),
    ],
  };
}

export function Chart({
  metric,
  samples,
}: {
  metric: Metric;
  samples: Sample[];
}): ReactNode {
  const options = useMemo(() => optionsOf(metric), [metric]);
  const lines = Object.values(metric.lines).map((column) =>
    samples.map((sample) =>
      sample[column] === null ? null : Number(sample[column]),
    ),
  );
  const times = samples.map(
    ({ timestamp }) => Date.parse(String(timestamp)) / 1000,
  );
  const newest = lines[0]?.at(-1) ?? null;
  return (
    <Section
      title={metric.title}
      actions={
        <strong className="newest">
          {newest === null ? "–" : metric.format(newest)}
        </strong>
      }
    >
      <Plot label={metric.title} options={options} data={[times, ...lines]} />
    </Section>
  );
}
