import { type ReactNode, useId } from "react";
import { CheckField, TextField } from "~/components/fields";
import { required } from "~/components/statement-dialog";
import { identifier } from "~/lib/sql-text";

/** The form values for one column. The type and the default are raw SQL, which the dialog previews before running. */
export interface ColumnForm {
  name: string;
  type: string;
  fallback: string;
  isRequired: boolean;
}

export const NEW_COLUMN: ColumnForm = {
  name: "",
  type: "TEXT",
  fallback: "",
  isRequired: false,
};

const TYPES =
  "TEXT BIGINT INT SMALLINT DOUBLE REAL DECIMAL(12,2) BOOLEAN TIMESTAMP DATETIME DATE TIME JSON UUID BYTES FILE VARCHAR(255) EMBEDDING(384)".split(
    " ",
  );

export function definition({
  name,
  type,
  fallback,
  isRequired,
}: ColumnForm): string {
  return [
    identifier(required(name, "a name for each column")),
    required(type, `a type for ${name}`),
    isRequired && "NOT NULL",
    fallback.trim() && `DEFAULT ${fallback.trim()}`,
  ]
    .filter(Boolean)
    .join(" ");
}

export function ColumnFields({
  column,
  onChange,
  compact,
}: {
  column: ColumnForm;
  onChange: (changes: Partial<ColumnForm>) => void;
  compact?: boolean;
}): ReactNode {
  const types = useId();
  return (
    <>
      <TextField
        compact={compact}
        label="Column name"
        placeholder="Name"
        value={column.name}
        onChange={(name) => onChange({ name })}
      />
      <TextField
        compact={compact}
        label="Type"
        placeholder="Type"
        list={types}
        value={column.type}
        onChange={(type) => onChange({ type })}
      />
      <datalist id={types}>
        {TYPES.map((type) => (
          <option key={type} value={type} />
        ))}
      </datalist>
      <TextField
        compact={compact}
        label="Default"
        placeholder="Default: 0, 'text', NOW()"
        value={column.fallback}
        onChange={(fallback) => onChange({ fallback })}
      />
      <CheckField
        label="Not null"
        value={column.isRequired}
        onChange={(isRequired) => onChange({ isRequired })}
      />
    </>
  );
}
