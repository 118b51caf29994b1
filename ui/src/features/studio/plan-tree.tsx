import type { ReactNode } from "react";
import { ScrollArea } from "~/components/code";
import { duration } from "~/lib/format";
import type { RowSet } from "~/lib/format-cells";

interface Step {
  line: number;
  name: string;
  detail: string;
  metrics: string;
  rows?: string;
  ms?: number;
  inputs: Step[];
}

const UNIT_MS: Record<string, number> = { ns: 1e-6, µs: 1e-3, ms: 1, s: 1e3 };

export function isPlan({ fields }: RowSet): boolean {
  return fields.map(({ name }) => name).join() === "plan_type,plan";
}

/** Parses EXPLAIN output, which has one operator per line, indented under the operator that consumes its rows. */
function parse(plan: string): { roots: Step[]; totalMs: number } {
  const roots: Step[] = [];
  const open: { indent: number; step: Step }[] = [];
  let totalMs = 0;
  for (const [line, text] of plan.trimEnd().split("\n").entries()) {
    const [described = "", metrics = ""] = text.split(", metrics=[");
    const [, spaces = "", name = "", detail = ""] =
      /^( *)([^:]*):? ?(.*)/.exec(described) ?? [];
    const [, time, unit = ""] =
      /elapsed_compute=([\d.]+)([^,\]]+)/.exec(metrics) ?? [];
    const step: Step = {
      line,
      name: name.replace(/Exec$/, ""),
      detail,
      metrics: metrics.slice(0, -1),
      rows: /output_rows=([^,\]]+)/.exec(metrics)?.[1],
      ms: time ? Number(time) * (UNIT_MS[unit] ?? 0) : undefined,
      inputs: [],
    };
    while ((open.at(-1)?.indent ?? -1) >= spaces.length) open.pop();
    (open.at(-1)?.step.inputs ?? roots).push(step);
    open.push({ indent: spaces.length, step });
    totalMs += step.ms ?? 0;
  }
  return { roots, totalMs };
}

export function PlanTree({ set }: { set: RowSet }): ReactNode {
  return (
    <ScrollArea className="plan" label="Plan">
      {set.rows.map(([title, plan]) => {
        const { roots, totalMs } = parse(String(plan));
        return (
          <div key={String(title)}>
            <h2>{String(title)}</h2>
            <Steps steps={roots} totalMs={totalMs} />
          </div>
        );
      })}
    </ScrollArea>
  );
}

function Steps({
  steps,
  totalMs,
}: {
  steps: Step[];
  totalMs: number;
}): ReactNode {
  return (
    <ul>
      {steps.map(({ line, name, detail, metrics, rows, ms, inputs }) => (
        <li key={line}>
          <div>
            <details>
              <summary className="cut">
                <strong>{name}</strong> <code className="muted">{detail}</code>
              </summary>
              <p className="code">
                {detail}
                {"\n"}
                {metrics}
              </p>
            </details>
            {rows && <span>{rows} rows</span>}
            {ms !== undefined && (
              <>
                <span>{duration(ms)}</span>
                <progress
                  aria-label={`Share of time spent in ${name}`}
                  value={ms}
                  max={totalMs}
                />
              </>
            )}
          </div>
          {inputs.length > 0 && <Steps steps={inputs} totalMs={totalMs} />}
        </li>
      ))}
    </ul>
  );
}
