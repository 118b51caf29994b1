// Lists connectors or schedules with their progress, and the actions that both have.
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { useDialog } from "~/components/use-dialog";
import { count, formatDateTime } from "~/lib/format";
import { ActionDialog, ReplayDialog } from "./connector-dialogs";
import { type Connector, useConnectors } from "./connectors";

const TONES = {
  running: "good",
  retrying: "warning",
  unknown: "warning",
  paused: undefined,
  stopped: "bad",
} as const;

type Columns = Record<string, (connector: Connector) => ReactNode>;

const PROGRESS: Columns = {
  state: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge>,
  lag: ({ lag }) => (lag === null ? "–" : count(lag)),
  skipped: ({ skipped }) => count(skipped),
  missed: ({ missed }) => count(missed),
  "last error": ({ last_error, last_error_at }) =>
    last_error_at === null ? (
      "–"
    ) : (
      <div>
        {last_error}
        <div className="muted">{formatDateTime(last_error_at)}</div>
      </div>
    ),
};

export function ConnectorList({
  label,
  filter,
  empty,
  columns,
  action,
}: {
  label: string;
  filter: (connector: Connector) => boolean;
  empty: string;
  /** The columns between the name and the progress. */
  columns: Columns;
  action?: (connector: Connector) => ReactNode;
}): ReactNode {
  const query = useConnectors();
  const { dialog, show, close } = useDialog();
  const actions = (connector: Connector): ReactNode => {
    const props = { connector, onClose: close };
    const toggle = ["paused", "stopped"].includes(connector.state)
      ? "Resume"
      : "Pause";
    const isTimer = connector.type === "schedule" && !connector.topic_id;
    return ([toggle, "Replay", "Drop"] as const)
      .filter((verb) => verb !== "Replay" || !isTimer)
      .map((verb) => (
        <Button
          key={verb}
          label={`${verb} ${connector.connector_id}`}
          onClick={() =>
            show(
              verb === "Replay" ? (
                <ReplayDialog {...props} />
              ) : (
                <ActionDialog {...props} verb={verb} />
              ),
            )
          }
        >
          {verb}
        </Button>
      ));
  };
  return (
    <>
      <div className="content">
        <div className="card">
          <QueryContent query={query}>
            {(rows) => (
              <List
                label={label}
                items={rows.filter(filter)}
                keyOf={({ connector_id }) => connector_id}
                empty={empty}
                columns={{
                  name: ({ connector_id }) => <strong>{connector_id}</strong>,
                  ...columns,
                  ...PROGRESS,
                }}
                actions={(connector) => (
                  <>
                    {action?.(connector)}
                    {actions(connector)}
                  </>
                )}
              />
            )}
          </QueryContent>
        </div>
      </div>
      {dialog}
    </>
  );
}
