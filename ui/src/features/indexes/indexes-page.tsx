import { Plus } from "lucide-react";
import type { ReactNode } from "react";
import { Link } from "wouter";
import { Button } from "~/components/button";
import { SearchField } from "~/components/fields";
import { Jobs } from "~/components/jobs";
import { LIST_ROWS_MAX, List } from "~/components/list";
import { Badge, PageHeader } from "~/components/page-elements";
import { QueryContent } from "~/components/placeholders";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { tablePath } from "~/lib/catalog";
import { useCommands } from "~/lib/commands";
import { useDraft } from "~/lib/input-drafts";
import { searchCondition, useRows } from "~/lib/query-hooks";
import { tableName } from "~/lib/sql-text";
import { CreateIndexDialog } from "./create-index";

type Index = Record<
  | "namespace_id"
  | "table_name"
  | "index_name"
  | "column_names"
  | "method"
  | "status",
  string
> & {
  is_unique: boolean;
  included_columns: string | null;
  /** The constraints that need the index, if any. */
  constraints: string | null;
};

const INDEXES = `SELECT i.*, c.constraints FROM system.indexes i
  LEFT JOIN (SELECT namespace_id, index_name, string_agg(constraint_name, ', ') AS constraints FROM system.constraints GROUP BY namespace_id, index_name) c
    ON c.namespace_id = i.namespace_id AND c.index_name = i.index_name
  WHERE ${searchCondition("i.namespace_id || '.' || i.table_name, i.index_name, i.column_names")}
  ORDER BY i.namespace_id, i.table_name, i.index_name LIMIT ${LIST_ROWS_MAX + 1}`;

export function Page(): ReactNode {
  const [search, setSearch] = useDraft("search/indexes", "");
  const indexes = useRows<Index>(INDEXES, { params: [search], everyMs: 2_000 });
  const { dialog, show, close } = useDialog();
  const create = () => show(<CreateIndexDialog onClose={close} />);
  const drop = (index: Index) =>
    show(
      <StatementDialog
        title={`Drop ${index.index_name}`}
        action="Drop"
        isDangerous
        sql={() => `DROP INDEX ${idOf(index)}`}
        onClose={close}
      >
        <p>
          Queries that use the index can become slower.
          {index.method === "fulltext" &&
            " text_search fails without an index."}
          {index.is_unique && " Duplicate values are no longer rejected."}
        </p>
      </StatementDialog>,
    );
  useCommands([{ name: "New index", run: create }]);
  return (
    <>
      <PageHeader title="Indexes" about="Secondary indexes of all tables">
        <SearchField
          label="Search indexes"
          value={search}
          onChange={setSearch}
        />
        <Button look="primary" icon={Plus} onClick={create}>
          New index
        </Button>
      </PageHeader>
      <div className="content">
        <div className="card">
          <QueryContent query={indexes}>
            {(items) => (
              <List
                isSearchable
                label="Indexes"
                items={items}
                keyOf={idOf}
                empty={
                  search
                    ? "No matching indexes. Try a different search."
                    : "There are no indexes besides the primary keys. Choose New index to create one."
                }
                columns={{
                  table: ({ namespace_id: namespace, table_name: name }) => (
                    <Link href={tablePath({ namespace, name })}>
                      {namespace}.{name}
                    </Link>
                  ),
                  name: (index) => <strong>{index.index_name}</strong>,
                  columns: ({ column_names, included_columns }) => (
                    <code>
                      {column_names}
                      {included_columns && ` INCLUDE (${included_columns})`}
                    </code>
                  ),
                  method: (index) => index.method,
                  unique: (index) =>
                    index.is_unique ? <Badge tone="info">unique</Badge> : "–",
                  "needed by": (index) => index.constraints ?? "–",
                  status: ({ status }) => (
                    <Badge tone={status === "ready" ? "good" : "warning"}>
                      {status}
                    </Badge>
                  ),
                }}
                actions={(index) =>
                  !index.constraints && (
                    <Button
                      label={`Drop ${idOf(index)}`}
                      onClick={() => drop(index)}
                    >
                      Drop
                    </Button>
                  )
                }
              />
            )}
          </QueryContent>
        </div>
        <Jobs
          types={["index"]}
          empty="No index has been built since the server started."
        />
      </div>
      {dialog}
    </>
  );
}

function idOf({ namespace_id, index_name }: Index): string {
  return tableName(namespace_id, index_name);
}
