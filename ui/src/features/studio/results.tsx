import { Check, Play, Sparkles, Square } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Button } from "~/components/button";
import { ExportButtons } from "~/components/export-buttons";
import { Switcher } from "~/components/fields";
import { Grid } from "~/components/grid/grid";
import { Empty, ErrorBox, Loading } from "~/components/placeholders";
import { useCatalog } from "~/lib/catalog";
import { shortcutText } from "~/lib/commands";
import { duration, plural } from "~/lib/format";
import { useQueryTabs } from "~/lib/open-queries";
import { useConnection } from "~/lib/session-context";
import example from "./example.sql?raw";
import { isPlan, PlanTree } from "./plan-tree";
import type { FinishedRun, Run } from "./run-sql";

export function Results({
  run,
  name,
  errorAction,
}: {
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
      <ResultPanel run={run} name={name} />
    </>
  );
}

function Welcome(): ReactNode {
  const { open } = useQueryTabs();
  const { isAtLeast } = useConnection();
  const isEmpty = useCatalog().data?.every(
    ({ isBuiltIn, tables }) => isBuiltIn || tables.length === 0,
  );
  const how = `${shortcutText("Enter")} runs the selection, or the whole script.`;
  if (!isEmpty || !isAtLeast("dba"))
    return (
      <Empty icon={Play} title="Run a query">
        {how} {shortcutText("Shift+Enter")} runs the statement at the cursor.
      </Empty>
    );
  return (
    <Empty
      icon={Sparkles}
      title="Your database is ready"
      action={
        <Button onClick={() => open({ name: "First table", sql: example })}>
          Open an example
        </Button>
      }
    >
      It has no tables yet. The example creates a table and inserts some rows.{" "}
      {how}
    </Empty>
  );
}

function ResultPanel({
  run: { results, tookMs },
  name,
}: {
  run: FinishedRun;
  name: string;
}): ReactNode {
  const [chosen, choose] = useState<FinishedRun["results"][number]>();
  const result = results.find((one) => one === chosen) ?? results.at(-1);
  if (!result) return null;
  const names = results.map((_, index) => `Result ${index + 1}`);
  const shown = names[results.indexOf(result)] as string;
  const hasRows = result.fields.length > 0;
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
      {hasRows &&
        (isPlan(result) ? (
          <PlanTree set={result} />
        ) : (
          <Grid key={shown} label="Result" set={result} />
        ))}
      <footer className="bar">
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
