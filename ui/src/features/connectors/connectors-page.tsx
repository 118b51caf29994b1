import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge, PageHeader } from "~/components/page-elements";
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

const COLUMNS: Record<string, (connector: Connector) => ReactNode> = {
  name: ({ connector_id }) => <strong>{connector_id}</strong>,
  from: (connector) => connector.topic_id ?? endpointOf(connector),
  to: (connector) => connector.table_id ?? endpointOf(connector),
  state: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge>,
  lag: ({ lag }) => (lag === null ? "–" : count(lag)),
  skipped: ({ skipped }) => count(skipped),
  missed: ({ missed }) => count(missed),
  "last error": ({ last_error, last_error_at }) =>
    last_error_at === null ? (
      "–"
    ) : (
      <>
        {last_error}
        <div className="muted">{formatDateTime(last_error_at)}</div>
      </>
    ),
};

export function Page(): ReactNode {
  const query = useConnectors();
  const { dialog, show, close } = useDialog();
  const actions = (connector: Connector): ReactNode => {
    const props = { connector, onClose: close };
    const toggle = ["paused", "stopped"].includes(connector.state)
      ? "Resume"
      : "Pause";
    return ([toggle, "Replay", "Drop"] as const).map((verb) => (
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
      <PageHeader
        title="Connectors"
        about="Webhook sinks, Kafka sinks and Kafka sources"
      />
      <div className="content">
        <div className="card">
          <QueryContent query={query}>
            {(rows) => (
              <List
                label="Connectors"
                items={rows}
                keyOf={({ connector_id }) => connector_id}
                empty="There are no connectors. CREATE SINK sends a topic to a webhook or to Kafka, and CREATE SOURCE fills a table from Kafka."
                columns={COLUMNS}
                actions={actions}
              />
            )}
          </QueryContent>
        </div>
      </div>
      {dialog}
    </>
  );
}

function endpointOf({ type, endpoint, options }: Connector): string {
  return type === "webhook_sink"
    ? endpoint
    : `Kafka topic ${JSON.parse(options).TOPIC}`;
}
