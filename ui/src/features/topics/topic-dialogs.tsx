// The forms that create, alter and drop a topic.
import { type ReactNode, useState } from "react";
import { SelectField, TextField } from "~/components/fields";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { applicationTables, useCatalog } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { literal, quoted, tableName } from "~/lib/sql-text";
import type { Topic } from "./topics";

type Props = Closable & { topic: Topic };

const RETENTION = {
  label: "Retention (hours)",
  hint: "Older messages are removed, even if no group has acknowledged them. Leave it empty to keep messages for a week, or until they are acknowledged.",
};

const PAYLOADS = {
  full: "The whole row.",
  key: "Only the primary key.",
  diff: "For an update, the primary key and the changed columns with their previous values.",
};

const EFFECTS = {
  Clear:
    "This removes all messages and cannot be undone. Sources and consumer groups are kept.",
  Drop: "This removes the topic with its messages, consumer groups and sinks, and cannot be undone.",
};

function integer(text: string, what: string): string {
  return literal(required(text, what), "INT");
}

export function CreateTopicDialog({ onClose }: Closable): ReactNode {
  const { values, bind, discard } = useForm("new-topic", {
    name: "",
    namespace: "default",
    partitions: "1",
    hours: "",
  });
  const namespaces = (useCatalog().data ?? [])
    .filter(({ isBuiltIn }) => !isBuiltIn)
    .map(({ name }) => name);
  const namespace =
    namespaces.find((name) => name === values.namespace) ??
    namespaces[0] ??
    "default";
  const sql = () =>
    `CREATE TOPIC ${tableName(namespace, required(values.name, "a name"))} PARTITIONS ${integer(values.partitions, "the number of partitions")}${values.hours.trim() && ` RETENTION_HOURS ${integer(values.hours, "the retention")}`}`;
  return (
    <StatementDialog
      title="New topic"
      action="Create topic"
      sql={sql}
      onDone={discard}
      onClose={onClose}
    >
      <div className="side-by-side">
        <TextField label="Name" {...bind("name")} />
        <SelectField
          label="Namespace"
          options={namespaces}
          {...bind("namespace")}
          value={namespace}
        />
        <TextField
          label="Partitions"
          hint="One is enough, unless several workers consume over HTTP."
          {...bind("partitions")}
        />
        <TextField {...RETENTION} {...bind("hours")} />
      </div>
    </StatementDialog>
  );
}

/** Adds a source. The filter is raw SQL, which the dialog previews before running. */
export function SourceDialog({ topic, onClose }: Props): ReactNode {
  const { values, bind, discard } = useForm(`source/${topic.id}`, {
    table: "",
    operation: "INSERT",
    filter: "",
    orderingKey: "",
    payload: "full" as keyof typeof PAYLOADS,
  });
  const catalog = useCatalog();
  const tables = applicationTables(catalog.data)
    .filter(({ kind }) => kind !== "VIEW")
    .map(({ id }) => id);
  const table = tables.find((id) => id === values.table) ?? tables[0];
  const filter = values.filter.trim();
  const key = values.orderingKey.trim();
  const sql = () => {
    if (!catalog.data) throw catalog.error ?? new Error("Loading the tables…");
    if (!table) throw new Error("Create a table first.");
    return `ALTER TOPIC ${topic.id} ADD SOURCE ${table} ON ${values.operation}${filter && ` WHERE (${filter})`} WITH (payload = ${quoted(values.payload)}${key && `, ordering_key = ${quoted(key)}`})`;
  };
  return (
    <StatementDialog
      title={`New source for ${topic.name}`}
      action="Add source"
      sql={sql}
      onDone={discard}
      onClose={onClose}
    >
      <div className="side-by-side">
        <SelectField
          label="Table"
          options={tables}
          {...bind("table")}
          value={table ?? ""}
        />
        <SelectField
          label="Operation"
          options={["INSERT", "UPDATE", "DELETE"]}
          {...bind("operation")}
        />
      </div>
      <TextField
        label="Filter"
        placeholder="Optional"
        hint="A SQL condition on the changed row, such as role = 'user'."
        {...bind("filter")}
      />
      <SelectField
        label="Payload"
        hint={PAYLOADS[values.payload]}
        options={["full", "key", "diff"]}
        {...bind("payload")}
      />
      <TextField
        label="Ordering key"
        placeholder="Optional"
        hint="A column. One user's messages with different values are handled concurrently."
        {...bind("orderingKey")}
      />
    </StatementDialog>
  );
}

export function RetentionDialog({ topic, onClose }: Props): ReactNode {
  const [hours, setHours] = useState(topic.retentionHours ?? "");
  return (
    <StatementDialog
      title={`Retention of ${topic.name}`}
      action="Alter topic"
      sql={() =>
        `ALTER TOPIC ${topic.id} SET RETENTION_HOURS ${hours.trim() ? integer(hours, "the retention") : "DEFAULT"}`
      }
      onClose={onClose}
    >
      <TextField {...RETENTION} value={hours} onChange={setHours} />
    </StatementDialog>
  );
}

/** Clears or drops a topic, after the user has typed its name. */
export function RemoveDialog({
  topic,
  verb,
  ...dialog
}: Props & { verb: keyof typeof EFFECTS; onDone?: () => void }): ReactNode {
  const [typed, setTyped] = useState("");
  const sql = () => {
    if (typed.trim() !== topic.name)
      throw new Error(`Type ${topic.name} to confirm.`);
    return `${verb.toUpperCase()} TOPIC ${topic.id}`;
  };
  return (
    <StatementDialog
      title={`${verb} ${topic.name}`}
      action={verb}
      isDangerous
      sql={sql}
      {...dialog}
    >
      <TextField
        label="Name to confirm"
        hint={EFFECTS[verb]}
        value={typed}
        onChange={setTyped}
      />
    </StatementDialog>
  );
}
