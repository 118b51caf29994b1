import { Check, Square } from "lucide-react";
import { type ReactNode, useState } from "react";
import {
  type ChartProps,
  ChartSwitcher,
  ResultChart,
} from "~/components/chart/result-chart";
import { ExportButtons } from "~/components/export-buttons";
import { Switcher } from "~/components/fields";
import { Grid } from "~/components/grid/grid";
import { Empty, ErrorBox, Loading } from "~/components/placeholders";
import { duration, plural } from "~/lib/format";
import { isPlan, PlanTree } from "./plan-tree";
import type { FinishedRun, Run } from "./run-sql";
import { Welcome } from "./welcome";

export function Results({
  run,
  name,
  errorAction,
  ...view
}: ChartProps & {
  run?: Run;
  name: string;
  errorAction: ReactNode;
}): ReactNode {
  if (!run) return <Welcome />;
  if (run.kind === "running") return <Loading>Running…</Loading>;
  if (run.kind === "cancelled")
    return (
      <Empty icon={Square} title="Cancelled">
        Changes that were already committed are not rolled back.
      </Empty>
    );
  return (
    <>
      <ErrorBox error={run.error}>{errorAction}</ErrorBox>
      <ResultPanel run={run} name={name} {...view} />
    </>
  );
}

function ResultPanel({
  run: { results, tookMs },
  name,
  ...view
}: ChartProps & {
  run: FinishedRun;
  name: string;
}): ReactNode {
  const [chosen, choose] = useState<FinishedRun["results"][number]>();
  const result = results.find((one) => one === chosen) ?? results.at(-1);
  if (!result) return null;
  const names = results.map((_, index) => `Result ${index + 1}`);
  const shown = names[results.indexOf(result)] as string;
  const hasRows = result.fields.length > 0;
  const isTable = hasRows && !isPlan(result);
  return (
    <>
      {results.length > 1 && (
        <div className="bar">
          <Switcher
            label="Results"
            options={names}
            value={shown}
            onChange={(name) => choose(results[names.indexOf(name)])}
          />
        </div>
      )}
      {!hasRows && (
        <Empty icon={Check} title="Done">
          {result.message}
        </Empty>
      )}
      {hasRows && result.message && (
        <p className="bar muted">{result.message}</p>
      )}
      {hasRows && !isTable && <PlanTree set={result} />}
      {isTable &&
        (view.chart ? (
          <ResultChart set={result} {...view} />
        ) : (
          <Grid key={shown} label="Result" set={result} />
        ))}
      <footer className="bar">
        {isTable && <ChartSwitcher {...view} />}
        <output>
          {[
            hasRows
              ? plural(result.rows.length, "row")
              : plural(results.length, "statement"),
            tookMs && duration(tookMs),
          ]
            .filter(Boolean)
            .join(" · ")}
        </output>
        {hasRows && <ExportButtons set={result} name={name} />}
      </footer>
    </>
  );
}
