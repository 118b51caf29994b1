import { KalamProvider, useLiveQuery } from "kalam-link/react";
import type { ReactNode } from "react";
import { Switcher } from "~/components/fields";
import { NodeBadge } from "~/components/node-badge";
import { PageHeader } from "~/components/page-elements";
import { ErrorBox, Loading } from "~/components/placeholders";
import { bytes, count, duration } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useConnection } from "~/lib/session-context";
import { Chart, type Metric, type Sample } from "./chart";

const METRICS: Metric[] = [
  {
    title: "Writes per second",
    format: count,
    lines: { Rows: "writes_per_second" },
  },
  {
    title: "Request latency",
    format: duration,
    lines: {
      p50: "latency_p50_ms",
      p95: "latency_p95_ms",
      p99: "latency_p99_ms",
    },
  },
  {
    title: "Requests per second",
    format: count,
    lines: { Requests: "requests_per_second" },
  },
  {
    title: "Subscribers",
    format: count,
    lines: { "Live queries": "subscriptions", Sockets: "sockets" },
  },
  { title: "Memory", format: bytes, lines: { Resident: "memory_bytes" } },
  {
    title: "Disk",
    format: bytes,
    lines: { "Hot tier and write-ahead log": "disk_bytes" },
  },
];

/** The number of samples in each time span. The server takes a sample every 5 seconds. */
const SPANS: Record<string, number> = {
  "5 min": 60,
  "15 min": 180,
  "1 hour": 720,
};

export function Page(): ReactNode {
  const [span, setSpan] = useDraft("metrics-span", "15 min");
  return (
    <KalamProvider client={useConnection().client}>
      <PageHeader
        title="Metrics"
        about="Sampled every 5 seconds since the server started. Times are in UTC"
      >
        <NodeBadge />
        <Switcher
          label="Time span"
          options={Object.keys(SPANS)}
          value={span}
          onChange={setSpan}
        />
      </PageHeader>
      <Charts span={span} />
    </KalamProvider>
  );
}

/** Renders the charts from a live query, because polling would inflate the request metrics that they show. */
function Charts({ span }: { span: string }): ReactNode {
  const { rows, error } = useLiveQuery<Sample>(
    `SELECT * FROM system.metrics ORDER BY sample_id DESC LIMIT ${SPANS[span]}`,
  );
  if (error) return <ErrorBox error={error} />;
  if (rows.length === 0) return <Loading />;
  return (
    <div className="content charts">
      {METRICS.map((metric) => (
        <Chart key={metric.title} metric={metric} samples={rows.toReversed()} />
      ))}
    </div>
  );
}
