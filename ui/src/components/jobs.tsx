import type { KalamError } from "kalam-link";
import type { ReactNode } from "react";
import { formatDateTime } from "~/lib/format";
import { useRows, useSqlMutation } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";
import { notify } from "~/lib/toasts";
import { Button } from "./button";
import { List } from "./list";
import { Badge, Section, type Tone } from "./page-elements";
import { QueryContent } from "./placeholders";

type Job = Record<
  "job_id" | "job_type" | "status" | "parameters" | "message" | "created_at",
  string
> & {
  progress: number;
  error_message: string | null;
  finished_at: string | null;
};

const TONES: Record<string, Tone> = {
  running: "info",
  completed: "good",
  retrying: "warning",
  failed: "bad",
};

/** Summarizes a job's parameters. `table_id` and `table_name` are omitted because they duplicate `table`. */
function subjectOf(job: Job): string {
  return Object.entries(JSON.parse(job.parameters))
    .filter(([key]) => key !== "table_id" && key !== "table_name")
    .map(([key, value]) =>
      typeof value === "boolean" ? (value ? key : "") : value,
    )
    .join(" ");
}

export function JobStatus({ status }: { status: string }): ReactNode {
  return <Badge tone={TONES[status]}>{status}</Badge>;
}

/** A button that starts a job. The job continues if its statement times out. */
export function JobButton({
  verb,
  subject,
  sql,
}: {
  verb: string;
  subject: string;
  sql: string;
}): ReactNode {
  const { mutate, isPending } = useSqlMutation();
  const onError = (error: Error) =>
    notify(
      (error as KalamError).code === "STATEMENT_TIMEOUT"
        ? "The job is still running. Follow its progress on this screen."
        : error,
    );
  return (
    <Button
      label={`${verb} ${subject}`}
      title={sql}
      aria-busy={isPending}
      onClick={() => isPending || mutate({ sql }, { onError })}
    >
      {verb}
      {isPending && "…"}
    </Button>
  );
}

/** Lists the recent jobs with their progress: all of them, or those of the given types. */
export function Jobs({
  types,
  empty,
}: {
  types?: string[];
  empty: string;
}): ReactNode {
  const filter = types
    ? `WHERE job_type IN (${types.map(quoted).join(", ")})`
    : "";
  const jobs = useRows<Job>(
    `SELECT * FROM system.jobs ${filter} ORDER BY finished_at IS NULL DESC, created_at DESC LIMIT 50`,
    { everyMs: 1_000 },
  );
  return (
    <Section title="Recent jobs">
      <QueryContent query={jobs}>
        {(items) => (
          <List
            label="Jobs"
            items={items}
            keyOf={(job) => job.job_id}
            empty={empty}
            columns={{
              job: (job) => (
                <span title={job.job_id}>
                  <strong>{job.job_type}</strong> {subjectOf(job)}
                </span>
              ),
              status: ({ status }) => <JobStatus status={status} />,
              progress: (job) => (
                <progress
                  aria-label={`Progress of ${job.job_id}`}
                  value={job.progress}
                />
              ),
              result: (job) => job.error_message ?? job.message,
              created: (job) => formatDateTime(job.created_at),
            }}
            actions={(job) =>
              !job.finished_at && (
                <JobButton
                  verb="Cancel"
                  subject={job.job_id}
                  sql={`KILL JOB ${quoted(job.job_id)}`}
                />
              )
            }
          />
        )}
      </QueryContent>
    </Section>
  );
}
