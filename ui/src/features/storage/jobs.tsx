import type { KalamError } from "kalam-link";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge, Section, type Tone } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { formatDateTime } from "~/lib/format";
import { useRows, useSqlMutation } from "~/lib/query-hooks";
import { quoted } from "~/lib/sql-text";
import { notify } from "~/lib/toasts";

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
    .map(([, value]) => value)
    .join(" ");
}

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
        ? "The job is still running. Follow its progress under Recent jobs."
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

export function Jobs(): ReactNode {
  const jobs = useRows<Job>(
    "SELECT * FROM system.jobs ORDER BY finished_at IS NULL DESC, created_at DESC LIMIT 50",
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
            empty="No jobs have run since the server started. Flush a table to start one."
            columns={{
              job: (job) => (
                <span title={job.job_id}>
                  <strong>{job.job_type}</strong> {subjectOf(job)}
                </span>
              ),
              status: ({ status }) => (
                <Badge tone={TONES[status]}>{status}</Badge>
              ),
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
