// The input for one column of a row form. Every input reads and writes the value's text form.
import { type ReactNode, useState } from "react";
import { MultilineField, SelectField, TextField } from "~/components/fields";
import { attempt } from "~/lib/result-or-error";
import type { ForeignKey } from "./constraints";
import { ReferenceField } from "./reference-field";
import type { Column } from "./row-statements";

export interface InputProps {
  label: string;
  hint: string;
  /** The meaning of a blank input. */
  placeholder: string;
  value: string;
  onChange: (text: string) => void;
}

/** A foreign key in the context of the row that is being written. */
export interface Reference extends ForeignKey {
  asUser: string;
  /** Returns the text of another column of the row. */
  textOf: (column: string) => string | null;
}

/** A native input. The first group of `pattern` is the part of a text that the input can show. */
interface Picker {
  type: string;
  pattern: RegExp;
  max?: string;
  zone?: string;
}

const TIMESTAMP: Picker = {
  type: "datetime-local",
  // The input's own value omits zero seconds.
  pattern: /^(\d{4}-\d\d-\d\d \d\d:\d\d(?::\d\d)??)(?::00)?(?:\.\d+)?Z?$/,
  max: "9999-12-31T23:59:59",
};

const PICKERS: Record<string, Picker> = {
  DATE: { type: "date", pattern: /^(\d{4}-\d\d-\d\d)$/, max: "9999-12-31" },
  TIME: { type: "time", pattern: /^(\d\d:\d\d:\d\d)(?:\.\d+)?$/ },
  TIMESTAMP,
  DATETIME: { ...TIMESTAMP, zone: "Z" },
};

/** Returns the type that chooses the input: JSON for JSONB, and TIMESTAMP for TIMESTAMP(3). */
function baseType(type: string): string {
  return type === "JSONB" ? "JSON" : type.replace(/\(\d\)$/, "");
}

/** Whether the column's type has an input other than a plain text field. */
export function hasTypedInput({ data_type }: Column): boolean {
  const type = baseType(data_type);
  return type in PICKERS || ["BOOLEAN", "JSON"].includes(type);
}

export function ValueField({
  column: { column_name: label, data_type },
  reference,
  ...rest
}: Omit<InputProps, "label" | "hint"> & {
  column: Column;
  reference: Reference | undefined;
}): ReactNode {
  const type = baseType(data_type);
  const props = {
    ...rest,
    label,
    hint: type === "DATETIME" ? "DATETIME, UTC" : data_type,
  };
  const picker = PICKERS[type];
  if (reference)
    return (
      <PickerOrText {...props} canPick>
        <ReferenceField {...props} reference={reference} />
      </PickerOrText>
    );
  if (picker)
    return (
      <PickerOrText
        {...props}
        canPick={!props.value || picker.pattern.test(props.value)}
      >
        <TimeField {...props} picker={picker} />
      </PickerOrText>
    );
  if (type === "BOOLEAN")
    return (
      <SelectField
        {...props}
        options={[...new Set(["", "true", "false", props.value])]}
        textOf={(option) => option || props.placeholder}
      />
    );
  return type === "JSON" ? (
    <JsonField {...props} />
  ) : (
    <MultilineField {...props} />
  );
}

/** Offers a text field for values that a picker lacks, such as microseconds or the key of a hidden row. */
function PickerOrText({
  canPick,
  children,
  ...props
}: InputProps & { canPick: boolean; children: ReactNode }): ReactNode {
  const [isText, setText] = useState(!canPick);
  const action = isText ? "Use picker" : "Use text";
  return (
    <div className="picker">
      {isText ? <MultilineField {...props} /> : children}
      {(canPick || !isText) && (
        <button
          type="button"
          aria-label={`${action} for ${props.label}`}
          onClick={() => setText(!isText)}
        >
          {action}
        </button>
      )}
    </div>
  );
}

function TimeField({
  picker: { type, pattern, max, zone = "" },
  value,
  onChange,
  ...props
}: InputProps & { picker: Picker }): ReactNode {
  return (
    <TextField
      {...{ ...props, type, max }}
      step={1}
      // These inputs show no placeholder.
      hint={value ? props.hint : `${props.hint} · ${props.placeholder}`}
      value={pattern.exec(value)?.[1]?.replace(" ", "T") ?? ""}
      onChange={(picked) =>
        onChange(
          picked &&
            picked.replace(/(^|T)\d\d:\d\d$/, "$&:00").replace("T", " ") + zone,
        )
      }
    />
  );
}

function JsonField(props: InputProps): ReactNode {
  const parsed = attempt(() => props.value && JSON.parse(props.value));
  const problem =
    parsed instanceof Error ? `Invalid JSON: ${parsed.message}` : "";
  return (
    <div className="json-field">
      <MultilineField
        {...props}
        ref={(element) => element?.setCustomValidity(problem)}
        rows={4}
        aria-invalid={problem !== ""}
        // Enter inserts a line break instead of submitting the form.
        onKeyDown={undefined}
      />
      <small aria-live="polite">{problem}</small>
    </div>
  );
}
