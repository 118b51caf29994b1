// Selects the value of a foreign key column from the rows of the referenced table.
import { type ReactNode, useState } from "react";
import { SearchField, SelectField } from "~/components/fields";
import { ErrorBox } from "~/components/placeholders";
import { applicationTables, type Table, useCatalog } from "~/lib/catalog";
import { cellText } from "~/lib/format-cells";
import { searchCondition, useRowSet } from "~/lib/query-hooks";
import { attempt } from "~/lib/result-or-error";
import {
  executeAs,
  identifier,
  isTextType,
  literal,
  tableName,
} from "~/lib/sql-text";
import type { InputProps, Reference } from "./value-field";

const OPTIONS_MAX = 100;
const TITLE_CHARS_MAX = 60;

export function ReferenceField({
  reference,
  ...props
}: InputProps & { reference: Reference }): ReactNode {
  const id = tableName(reference.parent.namespace, reference.parent.name);
  const columns =
    applicationTables(useCatalog().data).find((table) => table.id === id)
      ?.columns ?? [];
  const [search, setSearch] = useState<string>();
  const { data, error } = useRowSet(
    optionsQuery({ id, columns }, reference, props.label, search),
    { params: search ? [search] : [] },
  );
  const { fields = [], rows = [] } = data ?? {};
  const titles = new Map(
    rows
      .slice(0, OPTIONS_MAX)
      .map(([key, title]) => [
        cellText(key, fields[0]?.data_type ?? "Text") ?? "",
        title,
      ]),
  );
  return (
    <>
      <SelectField
        {...props}
        hint={`→ ${id}`}
        options={[...new Set(["", ...titles.keys(), props.value])]}
        textOf={(key) =>
          key
            ? [titles.get(key), key].filter(Boolean).join(" · ")
            : props.placeholder
        }
      />
      {(search !== undefined || rows.length > OPTIONS_MAX) && (
        <>
          <SearchField
            label={`Search ${id}`}
            value={search ?? ""}
            onChange={setSearch}
          />
          <small aria-live="polite">
            {rows.length > OPTIONS_MAX
              ? `The list has the first ${OPTIONS_MAX} rows. Search to find the rest.`
              : `Matching rows in the list: ${rows.length}`}
          </small>
        </>
      )}
      <ErrorBox error={error} />
    </>
  );
}

/** Selects the keys, with a column that describes each row. The earlier columns of a composite key narrow the rows. */
function optionsQuery(
  parent: Pick<Table, "id" | "columns">,
  { columns, referenced, asUser, textOf }: Reference,
  column: string,
  search: string | undefined,
): string {
  const position = columns.indexOf(column);
  const key = identifier(referenced[position] as string);
  const conditions = referenced.slice(0, position).flatMap((name, at) => {
    const text = textOf(columns[at] as string);
    const type = parent.columns.find((one) => one.name === name)?.type;
    // The form itself reports an invalid value.
    const value = text && type && attempt(() => literal(text, type));
    return !value || value instanceof Error
      ? []
      : `${identifier(name)} = ${value}`;
  });
  const isUnique = conditions.length === columns.length - 1;
  const texts = parent.columns.filter(
    ({ name, type }) =>
      isUnique && isTextType(type) && !referenced.includes(name),
  );
  const title =
    texts.find(({ name }) => /name|title|label/i.test(name)) ?? texts[0];
  const list = title
    ? `${key}, left(${identifier(title.name)}, ${TITLE_CHARS_MAX})`
    : key;
  conditions.push(`${key} IS NOT NULL`);
  if (search) conditions.push(searchCondition(list));
  return executeAs(
    asUser,
    `SELECT ${isUnique ? "" : "DISTINCT "}${list} FROM ${parent.id} WHERE ${conditions.join(" AND ")} ORDER BY 1 LIMIT ${OPTIONS_MAX + 1}`,
  );
}
