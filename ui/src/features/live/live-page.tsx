import { Pause, Play, Radio, Square } from "lucide-react";
import { type ReactNode, useEffect, useRef, useState } from "react";
import { Button } from "~/components/button";
import {
  type ChartProps,
  ChartSwitcher,
  ResultChart,
} from "~/components/chart/result-chart";
import { SqlEditor } from "~/components/editor/sql-editor";
import { Grid } from "~/components/grid/grid";
import { Badge, PageHeader, type Tone } from "~/components/page-elements";
import { Empty, ErrorBox } from "~/components/placeholders";
import { RunAsBanner, RunAsField } from "~/components/run-as";
import { shortcutText, useCommands } from "~/lib/commands";
import { duration, plural } from "~/lib/format";
import { useStore } from "~/lib/observable-store";
import { useLiveForm } from "~/lib/open-queries";
import {
  impersonatedUser,
  parameterValues,
  type QueryText,
} from "~/lib/parameters";
import { useConnection } from "~/lib/session-context";
import { ChangeLog } from "./change-log";
import { QueryWatcher, type WatchState } from "./query-watcher";
import "./live.css";

const STATUS: Record<WatchState["status"], [string, Tone]> = {
  loading: ["Loading", "info"],
  live: ["Live", "good"],
  polling: ["Polling every second", "info"],
  catching_up: ["Catching up", "warning"],
  offline: ["Offline", "warning"],
  failed: ["Failed", "bad"],
};

export function Page(): ReactNode {
  const {
    values: { watched, ...query },
    set,
  } = useLiveForm();
  const [starts, setStarts] = useState(0);
  const view = useRef(null);
  const start = () => {
    set({ watched: query });
    setStarts(starts + 1);
  };
  const stop = () => set({ watched: null });
  useCommands([
    { name: "Watch", keys: "Enter", run: start },
    { name: "Stop watching", run: stop },
  ]);
  return (
    <div className="pane live">
      <PageHeader title="Live" about="Watch query results change in real time">
        <RunAsField query={query} onChange={set} />
        {watched && (
          <Button icon={Square} onClick={stop}>
            Stop
          </Button>
        )}
        <Button
          look="primary"
          icon={Radio}
          title={shortcutText("Enter")}
          onClick={start}
        >
          Watch
        </Button>
      </PageHeader>
      <SqlEditor view={view} query={query} onChange={set} />
      {watched ? (
        <View
          key={JSON.stringify([starts, watched])}
          query={watched}
          chart={query.chart}
          onChartChange={(chart) => set({ chart })}
        />
      ) : (
        <Empty icon={Radio} title="Watch a query">
          Type a SELECT and press {shortcutText("Enter")}. Rows are highlighted
          as they change.
        </Empty>
      )}
    </div>
  );
}

function View({
  query,
  ...view
}: ChartProps & { query: QueryText }): ReactNode {
  const connection = useConnection();
  const [{ watch, first }] = useState(() => ({
    watch: new QueryWatcher(connection),
    first: query,
  }));
  useEffect(
    () =>
      watch.start(first.sql, parameterValues(first), impersonatedUser(first)),
    [watch, first],
  );
  const state = useStore(watch.shown);
  const [paused, setPaused] = useState<WatchState>();
  const { set, log, changes } = paused ?? state;
  const [status, tone] = STATUS[state.status];
  const pause = {
    name: paused ? "Resume" : "Pause",
    keys: ".",
    run: () => setPaused(paused ? undefined : state),
  };
  useCommands([pause]);
  return (
    <>
      <RunAsBanner user={impersonatedUser(first)} />
      <div className="bar figures">
        <output>
          <Badge tone={paused ? "warning" : tone}>
            {paused ? "Paused" : status}
          </Badge>
        </output>
        <span>{plural(set.rows.length, "row")}</span>
        <span>{plural(changes, "change")}</span>
        {paused && (
          <span>{plural(state.changes - changes, "change")} waiting</span>
        )}
        {state.lagMs !== undefined && (
          <span title="Time from the last change's commit to its arrival in this browser">
            Lag {duration(state.lagMs)}
          </span>
        )}
        <div className="actions">
          <ChartSwitcher {...view} />
          <Button icon={paused ? Play : Pause} onClick={pause.run}>
            {pause.name}
          </Button>
        </div>
      </div>
      {state.pollingReason && (
        <p className="bar muted">
          This query cannot run as a live query: {state.pollingReason}
        </p>
      )}
      <ErrorBox error={state.error} />
      {set.fields.length > 0 && (
        <div className="split">
          <div className="pane">
            {view.chart ? (
              <ResultChart set={set} {...view} />
            ) : (
              <Grid label="Live rows" set={set} flashOf={watch.flashOf} />
            )}
          </div>
          <ChangeLog log={log} />
        </div>
      )}
    </>
  );
}
