// A uPlot chart that fills its container and follows the theme.
import { type ReactNode, useEffect, useRef } from "react";
import UPlot from "uplot";
import { useStore } from "~/lib/observable-store";
import { theme } from "~/lib/theme";
import "uplot/dist/uPlot.min.css";
import "./plot.css";

export type PlotOptions = Pick<
  UPlot.Options,
  "axes" | "padding" | "scales" | "series"
>;

export const COLORS = [
  "#14a394",
  "#5b8def",
  "#e0902b",
  "#d6568f",
  "#9a6ee8",
  "#7fa62b",
  "#e05a47",
  "#8792a2",
];

/** A new `options` object recreates the chart, so callers must memoize it. */
export function Plot({
  label,
  options,
  data,
}: {
  label: string;
  options: PlotOptions;
  data: UPlot.AlignedData;
}): ReactNode {
  const frame = useRef<HTMLDivElement>(null);
  const legend = useRef<HTMLDivElement>(null);
  const plot = useRef<UPlot>(undefined);
  const isDark = useStore(theme) === "dark";
  useEffect(() => {
    const element = frame.current as HTMLElement;
    const size = () => ({
      width: element.clientWidth,
      height: element.clientHeight,
    });
    const chart = new UPlot(
      {
        ...options,
        ...size(),
        tzDate: (seconds) => UPlot.tzDate(new Date(seconds * 1000), "Etc/UTC"),
        cursor: { y: false, drag: { x: false } },
        legend: { mount: (_, table) => legend.current?.replaceChildren(table) },
        axes: options.axes?.map((axis) => ({
          stroke: isDark ? "#a0a7b2" : "#59616d",
          font: "11px Inter, system-ui, sans-serif",
          ticks: { show: false },
          grid: { stroke: "#8882", width: 1 },
          ...axis,
        })),
      },
      [],
      element,
    );
    const observer = new ResizeObserver(() =>
      requestAnimationFrame(() => chart.setSize(size())),
    );
    observer.observe(element);
    plot.current = chart;
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, [options, isDark]);
  useEffect(() => plot.current?.setData(data));
  return (
    <div className="chart">
      <div ref={frame} role="img" aria-label={label} />
      <div ref={legend} />
    </div>
  );
}
