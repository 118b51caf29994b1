import type { EditorView } from "@codemirror/view";
import {
  ListTree,
  Play,
  Radio,
  Save,
  Square,
  WandSparkles,
} from "lucide-react";
import { type ReactNode, useEffect, useRef } from "react";
import { Button } from "~/components/button";
import { SqlEditor } from "~/components/editor/sql-editor";
import { RunAsBanner, RunAsField } from "~/components/run-as";
import { useDialog } from "~/components/use-dialog";
import { shortcutText, useCommands } from "~/lib/commands";
import { type QueryTab, useWatchLive } from "~/lib/open-queries";
import { impersonatedUser } from "~/lib/parameters";
import { useConnection } from "~/lib/session-context";
import { notify } from "~/lib/toasts";
import { ConfirmDialog } from "./confirm-destructive-dialog";
import {
  currentStatement,
  format,
  selectionOrAll,
  underlineError,
} from "./editor-actions";
import type { Excerpt } from "./error-location";
import { destructiveStatements } from "./find-destructive-statements";
import { SaveDialog } from "./query-library";
import { Results } from "./results";
import { useRun } from "./run-sql";

/** The editor, toolbar and results of one tab. */
export function QueryTabPanel({
  tab,
  onChange,
}: {
  tab: QueryTab;
  onChange: (changes: Partial<QueryTab>) => void;
}): ReactNode {
  const { client } = useConnection();
  const view = useRef<EditorView>(null);
  const { run, start, cancel } = useRun(tab);
  const watchLive = useWatchLive();
  const { dialog, show, close } = useDialog();
  const editor = () => view.current as EditorView;
  const statement = () => currentStatement(editor(), client);
  const errorLocation =
    run?.kind === "ended" && run.document === tab.sql
      ? run.errorLocation
      : undefined;
  useEffect(
    () => underlineError(view.current as EditorView, errorLocation),
    [errorLocation],
  );

  const confirmAndStart = async (excerpt: Excerpt) => {
    const statements = await destructiveStatements(excerpt.sql, client);
    if (statements.length === 0) start(excerpt);
    else
      show(
        <ConfirmDialog
          statements={statements}
          onConfirm={() => start(excerpt)}
          onClose={close}
        />,
      );
  };
  const isRunning = run?.kind === "running";
  const main = isRunning
    ? { name: "Cancel", keys: ".", icon: Square, run: cancel }
    : {
        name: "Run",
        keys: "Enter",
        icon: Play,
        run: () => confirmAndStart(selectionOrAll(editor())).catch(notify),
      };
  const others = [
    {
      name: "Explain",
      keys: "E",
      icon: ListTree,
      async run() {
        const { sql, from } = await statement();
        const prefix = /^(explain\b|$)/i.test(sql) ? "" : "EXPLAIN ANALYZE ";
        start({ sql: prefix + sql, from: from - prefix.length });
      },
    },
    {
      name: "Watch live",
      icon: Radio,
      run: async () =>
        watchLive({
          sql: (await statement()).sql,
          params: tab.params,
          asUser: tab.asUser,
          chart: tab.chart,
        }),
    },
    {
      name: "Format",
      keys: "Shift+F",
      icon: WandSparkles,
      run: () => format(editor()).catch(notify),
    },
    {
      name: "Save",
      keys: "S",
      icon: Save,
      run: () =>
        show(
          <SaveDialog
            tab={tab}
            onSaved={(name) => onChange({ name })}
            onClose={close}
          />,
        ),
    },
  ];
  useCommands([
    main,
    {
      name: "Run statement at cursor",
      keys: "Shift+Enter",
      run: () => statement().then(confirmAndStart).catch(notify),
    },
    ...others,
  ]);

  return (
    <>
      <SqlEditor view={view} query={tab} onChange={onChange} />
      <div className="bar">
        <Button
          look={isRunning ? "danger" : "primary"}
          icon={main.icon}
          title={shortcutText(main.keys)}
          onClick={main.run}
        >
          {main.name}
        </Button>
        {others.map(({ name, keys, icon, run }) => (
          <Button
            key={name}
            look="quiet"
            icon={icon}
            title={keys && shortcutText(keys)}
            onClick={run}
          >
            {name}
          </Button>
        ))}
        <RunAsField query={tab} onChange={onChange} />
      </div>
      <RunAsBanner user={impersonatedUser(tab)} />
      <Results
        run={run}
        name={tab.name}
        chart={tab.chart}
        onChartChange={(chart) => onChange({ chart })}
        errorAction={
          errorLocation && (
            <Button
              onClick={() => {
                editor().dispatch({
                  selection: { anchor: errorLocation.from },
                  scrollIntoView: true,
                });
                editor().focus();
              }}
            >
              Go to line {errorLocation.line}, column {errorLocation.column}
            </Button>
          )
        }
      />
      {dialog}
    </>
  );
}
