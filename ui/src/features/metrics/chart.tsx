import { type ReactNode, useEffect, useRef, useState } from "react";
import Plot from "uplot";
import { Section } from "~/components/page-elements";
import { useStore } from "~/lib/observable-store";
import { theme } from "~/lib/theme";
import "uplot/dist/uPlot.min.css";
import "./chart.css";

export type Sample = Record<string, string | number | null>;

export interface Metric {
  title: string;
  format: (value: number) => string;
  /** The `system.metrics` columns to plot, keyed by label. */
  lines: Record<string, string>;
}

const HEIGHT_PX = 170;
const SPAN_SECONDS_MIN = 30;
const LINE_COLORS = ["#14a394", "#5b8def", "#e0902b"];

function optionsOf({ format, lines }: Metric, isDark: boolean): Plot.Options {
  const axis = {
    stroke: isDark ? "#a0a7b2" : "#59616d",
    font: "11px Inter, system-ui, sans-serif",
    ticks: { show: false },
    grid: { stroke: "#8882", width: 1 },
  };
  return {
    width: 0,
    height: HEIGHT_PX,
    tzDate: (seconds) => Plot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
    cursor: { y: false, drag: { x: false } },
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
      { ...axis, size: 26, space: 90, values: "{HH}:{mm}:{ss}" },
      {
        ...axis,
        size: 62,
        values: (_, ticks) => ticks.map((tick) => format(tick)),
      },
    ],
    series: [
      { label: "Time (UTC)", value: "{HH}:{mm}:{ss}" },
      ...Object.keys(lines).map(
        (label, index): Plot.Series => ({
          label,
          width: 2,
          stroke: LINE_COLORS[index],
          fill: index === 0 ? `${LINE_COLORS[0]}22` : undefined,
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
  const frame = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<Plot>();
  const isDark = useStore(theme) === "dark";
  useEffect(() => {
    const element = frame.current as HTMLElement;
    const chart = new Plot(
      { ...optionsOf(metric, isDark), width: element.clientWidth },
      [],
      element,
    );
    const observer = new ResizeObserver(() =>
      requestAnimationFrame(() =>
        chart.setSize({ width: element.clientWidth, height: HEIGHT_PX }),
      ),
    );
    observer.observe(element);
    setPlot(chart);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [metric, isDark]);
  const lines = Object.values(metric.lines).map((column) =>
    samples.map((sample) =>
      sample[column] === null ? null : Number(sample[column]),
    ),
  );
  useEffect(() =>
    plot?.setData([
      samples.map(({ timestamp }) => Date.parse(String(timestamp)) / 1000),
      ...lines,
    ]),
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
      <div ref={frame} className="chart" />
    </Section>
  );
}
