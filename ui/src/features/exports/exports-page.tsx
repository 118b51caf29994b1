import { useMutation } from "@tanstack/react-query";
import { Download } from "lucide-react";
import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { TextField } from "~/components/fields";
import { JobButton, JobStatus, Jobs } from "~/components/jobs";
import { List } from "~/components/list";
import { PageHeader, Section } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { UserName, UserNames } from "~/components/user-name";
import { bytes, formatDateTime } from "~/lib/format";
import { useDraft } from "~/lib/input-drafts";
import { useRows } from "~/lib/query-hooks";
import { saveFile } from "~/lib/save-file";
import { authHeaders, useConnection } from "~/lib/session-context";
import { quoted } from "~/lib/sql-text";
import { notify } from "~/lib/toasts";
import { useResolvedUser } from "~/lib/user-names";

type Export = Record<
  "job_id" | "user_id" | "status" | "created_at" | "download_url",
  string
> &
  Record<"message" | "bytes" | "expires_at", string | null>;

/** Saves an export's zip file. A plain link would not work, because the request needs the access token. */
async function download(
  { user_id, job_id }: Export,
  caller: string,
): Promise<void> {
  const response = await fetch(
    `/v1/exports/${encodeURIComponent(user_id)}/${job_id}`,
    { headers: await authHeaders(caller) },
  );
  if (!response.ok) {
    const body = await response.json().catch(() => undefined);
    throw new Error(
      body?.error?.message ??
        `The download failed with status ${response.status}.`,
    );
  }
  saveFile(await response.blob(), `${user_id}-${job_id}.zip`);
}

function DownloadButton({ item }: { item: Export }): ReactNode {
  const { user } = useConnection();
  const { mutate, isPending } = useMutation({
    mutationFn: () => download(item, user),
    onError: (error) => notify(error),
  });
  return (
    <Button
      icon={Download}
      label={`Download ${item.job_id}`}
      aria-busy={isPending}
      onClick={() => isPending || mutate()}
    >
      Download{isPending && "…"}
    </Button>
  );
}

export function Page(): ReactNode {
  const { user, isAtLeast } = useConnection();
  const isAdministrator = isAtLeast("dba");
  const [typed, setTyped] = useDraft("exports/user", "");
  const name = (isAdministrator && typed.trim()) || user;
  const owner = useResolvedUser(name);
  const exports = useRows<Export>("SHOW EXPORT", { everyMs: 2_000 });
  return (
    <UserNames users={exports.data?.map(({ user_id }) => user_id) ?? []}>
      <PageHeader
        title="Exports"
        about="All rows of one user, as Parquet files in a zip file"
      >
        {isAdministrator && (
          <TextField
            compact
            label="User to export"
            placeholder={user}
            value={typed}
            onChange={setTyped}
          />
        )}
        <JobButton
          verb="Export"
          subject={`the rows of ${name}`}
          sql={`EXPORT USER DATA FOR ${quoted(owner)}`}
        />
      </PageHeader>
      <div className="content">
        <Section title="Your exports">
          <QueryContent query={exports}>
            {(items) => (
              <List
                label="Exports"
                items={items}
                keyOf={(item) => item.job_id}
                empty="There are no exports. Choose Export to create one."
                columns={{
                  user: (item) => <UserName user={item.user_id} />,
                  status: ({ status }) => <JobStatus status={status} />,
                  result: (item) => item.message,
                  size: (item) =>
                    item.download_url ? bytes(item.bytes ?? 0) : "–",
                  created: (item) => formatDateTime(item.created_at),
                  expires: (item) => formatDateTime(item.expires_at),
                }}
                actions={(item) =>
                  item.download_url && <DownloadButton item={item} />
                }
              />
            )}
          </QueryContent>
        </Section>
        {isAdministrator && (
          <Jobs
            types={["user_export"]}
            empty="No export has run since the server started."
          />
        )}
      </div>
    </UserNames>
  );
}
