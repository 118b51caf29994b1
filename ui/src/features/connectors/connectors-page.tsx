import type { ReactNode } from "react";
import { PageHeader } from "~/components/page-elements";
import { ConnectorList } from "./connector-list";
import type { Connector } from "./connectors";

export function Page(): ReactNode {
  return (
    <>
      <PageHeader
        title="Connectors"
        about="Webhook sinks, Kafka sinks and Kafka sources"
      />
      <ConnectorList
        label="Connectors"
        filter={({ type }) => type !== "schedule"}
        empty="There are no connectors. CREATE SINK sends a topic to a webhook or to Kafka, and CREATE SOURCE fills a table from Kafka."
        columns={{
          from: (connector) => connector.topic_id ?? endpointOf(connector),
          to: (connector) => connector.table_id ?? endpointOf(connector),
        }}
      />
    </>
  );
}

function endpointOf({ type, endpoint, options }: Connector): ReactNode {
  return type === "webhook_sink"
    ? endpoint
    : `Kafka topic ${JSON.parse(options).TOPIC}`;
}
