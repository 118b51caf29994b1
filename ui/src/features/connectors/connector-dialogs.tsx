// The dialogs that pause, resume, replay and drop a connector.
import { type ReactNode, useState } from "react";
import { SelectField, TextField } from "~/components/fields";
import {
  type Closable,
  required,
  StatementDialog,
} from "~/components/statement-dialog";
import { type Connector, sqlName } from "./connectors";

type Props = Closable & { connector: Connector };

const EFFECTS = {
  Pause:
    "The connector keeps its position. Messages still expire while it is paused.",
  Resume: "The connector continues from its position.",
  Drop: "This removes the connector with its position and its secrets, and cannot be undone.",
};

const SCHEDULE_EFFECTS: typeof EFFECTS = {
  Pause:
    "The schedule keeps its position. A topic's messages still expire while it is paused.",
  Resume:
    "The schedule continues from its position. Missed ticks become one run.",
  Drop: "This removes the schedule with its position, and cannot be undone.",
};

export function ActionDialog({
  connector,
  verb,
  onClose,
}: Props & { verb: keyof typeof EFFECTS }): ReactNode {
  const name = sqlName(connector);
  return (
    <StatementDialog
      title={`${verb} ${connector.connector_id}`}
      action={verb}
      isDangerous={verb === "Drop"}
      sql={() =>
        verb === "Drop" ? `DROP ${name}` : `ALTER ${name} ${verb.toUpperCase()}`
      }
      onClose={onClose}
    >
      <p>
        {(connector.type === "schedule" ? SCHEDULE_EFFECTS : EFFECTS)[verb]}
      </p>
    </StatementDialog>
  );
}

export function ReplayDialog({ connector, onClose }: Props): ReactNode {
  const positions: Record<string, number> = JSON.parse(connector.positions);
  const [partition, setPartition] = useState("0");
  const [offset, setOffset] = useState("");
  const sql = (): string => {
    const from = required(offset, "an offset").trim().toUpperCase();
    if (!/^(\d+|EARLIEST|LATEST)$/.test(from))
      throw new Error("Enter a number, earliest or latest.");
    return `ALTER ${sqlName(connector)} REPLAY PARTITION ${partition} FROM ${from}`;
  };
  return (
    <StatementDialog
      title={`Replay ${connector.connector_id}`}
      action="Replay"
      isDangerous
      sql={sql}
      onClose={onClose}
    >
      <SelectField
        label="Partition"
        options={Object.keys(positions)}
        value={partition}
        onChange={setPartition}
      />
      <TextField
        label="Offset"
        hint={`The current offset is ${positions[partition]}. A lower offset repeats messages, and a higher one leaves messages out.`}
        value={offset}
        onChange={setOffset}
      />
    </StatementDialog>
  );
}
