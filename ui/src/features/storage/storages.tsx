import type { ReactNode } from "react";
import { Button } from "~/components/button";
import { List } from "~/components/list";
import { Badge, Section, type Tone } from "~/components/page-elements";
import { ErrorBox, QueryContent } from "~/components/placeholders";
import { useRows, useSqlMutation } from "~/lib/query-hooks";
import { identifier } from "~/lib/sql-text";

type Storage = Record<"storage_id" | "storage_type" | "base_directory", string>;
type Finding = Record<"storage_id" | "status" | "file" | "message", string>;

const TONES: Record<string, Tone> = { healthy: "good", warning: "warning" };

export function Storages(): ReactNode {
  const storages = useRows<Storage>("SHOW STORAGES");
  const check = useSqlMutation();
  return (
    <Section title="Storages">
      <QueryContent query={storages}>
        {(items) => (
          <List
            label="Storages"
            items={items}
            keyOf={(one) => one.storage_id}
            empty="Add one with CREATE STORAGE."
            columns={{
              name: (one) => <strong>{one.storage_id}</strong>,
              type: (one) => one.storage_type,
              location: (one) => <code>{one.base_directory}</code>,
            }}
            actions={({ storage_id: id }) => (
              <Button
                label={`Check ${id}`}
                aria-busy={check.isPending}
                onClick={() =>
                  check.mutate({ sql: `STORAGE CHECK ${identifier(id)}` })
                }
              >
                Check
              </Button>
            )}
          />
        )}
      </QueryContent>
      <ErrorBox error={check.error} />
      {check.data
        ?.rows<Finding>()
        .map(({ storage_id, status, file, message }) => (
          <footer key={message} className="bar">
            <Badge tone={TONES[status] ?? "bad"}>{status}</Badge>
            <output>
              {storage_id}: {message} {file}
            </output>
          </footer>
        ))}
    </Section>
  );
}
