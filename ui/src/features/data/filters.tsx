import { ListFilter, X } from "lucide-react";
import type { ReactNode, SubmitEvent } from "react";
import { Button } from "~/components/button";
import { SelectField, TextField } from "~/components/fields";
import { useForm } from "~/lib/input-drafts";
import { attempt } from "~/lib/result-or-error";
import { notify } from "~/lib/toasts";
import {
  type Column,
  condition,
  type Filter,
  OPERATORS,
  type Target,
} from "./row-statements";

export function Filters({
  target: { table, columns },
  conditions,
  onChange,
}: {
  target: Target;
  conditions: string[];
  onChange: (conditions: string[]) => void;
}): ReactNode {
  const { values, bind, set } = useForm<Filter>(`filter/${table.id}`, {
    column: "",
    operator: "=",
    value: "",
  });
  const column =
    columns.find(({ column_name }) => column_name === values.column) ??
    (columns[0] as Column);
  const add = (event: SubmitEvent) => {
    event.preventDefault();
    const added = attempt(() => condition(column, values));
    if (added instanceof Error) return notify(added);
    onChange([...new Set([...conditions, added])]);
    set({ value: "" });
  };
  return (
    <>
      <form className="spread" onSubmit={add}>
        <SelectField
          compact
          label="Filter column"
          options={columns.map(({ column_name }) => column_name)}
          {...bind("column")}
          value={column.column_name}
        />
        <SelectField
          compact
          label="Filter operator"
          options={OPERATORS}
          {...bind("operator")}
        />
        <TextField
          compact
          label="Filter value"
          placeholder="Value"
          size={12}
          disabled={values.operator.startsWith("is")}
          {...bind("value")}
        />
        <Button type="submit" icon={ListFilter}>
          Filter
        </Button>
      </form>
      {conditions.map((text) => (
        <button
          key={text}
          type="button"
          className="item chip"
          aria-label={`Remove filter ${text}`}
          onClick={() => onChange(conditions.filter((other) => other !== text))}
        >
          <code className="cut">{text}</code>
          <X aria-hidden />
        </button>
      ))}
    </>
  );
}
