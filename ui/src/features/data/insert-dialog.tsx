import { type ReactNode, useState } from "react";
import { SelectField } from "~/components/fields";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { useForm } from "~/lib/input-drafts";
import { canBeEmpty } from "~/lib/sql-text";
import { useForeignKeys } from "./constraints";
import { type Upload, UploadField, uploadText } from "./file-uploads";
import { type Column, insert, type Target, valueFor } from "./row-statements";
import { ValueField } from "./value-field";

const DEFAULT = "Default";
const NULL = "NULL";
const EMPTY = "Empty string";
const REQUIRED = "Required";

/** Returns the possible meanings of a blank field. The first meaning is preselected. */
function blankMeanings(column: Column): string[] {
  const { default_value, nullable, data_type } = column;
  return [
    default_value !== null && DEFAULT,
    nullable && NULL,
    default_value === null && !nullable && REQUIRED,
    canBeEmpty(data_type) && EMPTY,
  ].filter((meaning) => meaning !== false);
}

export function InsertDialog({
  target,
  onClose,
}: Closable & { target: Target }): ReactNode {
  const { table, columns } = target;
  const texts = useForm<Record<string, string>>(`insert/${table.id}`, {});
  const blanks = useForm<Record<string, string>>(
    `insert-blank/${table.id}`,
    {},
  );
  const [uploads, setUploads] = useState(new Map<string, Upload | undefined>());
  const fields = columns.map((column) => {
    const name = column.column_name;
    const meanings = blankMeanings(column);
    const chosen = meanings.find((meaning) => meaning === blanks.values[name]);
    // A column may be named like a property of every object, such as `constructor`.
    const text = Object.hasOwn(texts.values, name) ? texts.values[name] : "";
    const blank = chosen ?? (meanings[0] as string);
    return { column, name, meanings, blank, text: text as string };
  });
  const foreignKeyOf = useForeignKeys(table);
  const textOf = (column: string) =>
    fields.find(({ name }) => name === column)?.text ?? null;
  const referenceOf = (column: string) => {
    const key = foreignKeyOf(column);
    return key && { ...key, asUser: target.asUser, textOf };
  };
  const row = () =>
    fields.map(({ column, name, text, blank }) => {
      if (column.data_type === "FILE")
        return uploads.get(name) || blank === REQUIRED
          ? valueFor(column, uploadText(name, uploads.get(name)))
          : "NULL";
      if (text || blank === EMPTY) return valueFor(column, text);
      if (blank === REQUIRED) throw new Error(`Enter a value for ${name}.`);
      return blank === NULL ? "NULL" : "DEFAULT";
    });
  return (
    <StatementDialog
      title={`Insert into ${table.id}`}
      action="Insert"
      sql={() => insert(target, columns, [row()])}
      onDone={() => {
        texts.discard();
        blanks.discard();
      }}
      onClose={onClose}
    >
      <div className="stack row-form">
        {fields.map(({ column, name, meanings, blank, text }) => (
          <div key={name} className="insert-field">
            {column.data_type === "FILE" ? (
              <UploadField
                target={target}
                label={name}
                value={uploads.get(name)}
                onChange={(upload) =>
                  setUploads((all) => new Map(all).set(name, upload))
                }
              />
            ) : (
              <ValueField
                column={column}
                reference={referenceOf(name)}
                placeholder={
                  {
                    [DEFAULT]: `Default: ${column.default_value}`,
                    [NULL]: "NULL",
                    [EMPTY]: "''",
                  }[blank] ?? REQUIRED
                }
                value={text}
                onChange={(text) => texts.set({ [name]: text })}
              />
            )}
            {meanings.length > 1 && (
              <SelectField
                label={`If ${name} is blank`}
                options={meanings}
                value={blank}
                onChange={(blank) => blanks.set({ [name]: blank })}
              />
            )}
          </div>
        ))}
      </div>
    </StatementDialog>
  );
}
