import type { ReactNode } from "react";
import { SelectField, TextField } from "~/components/fields";
import type { Form } from "~/lib/input-drafts";
import { literal, quoted } from "~/lib/sql-text";

/** Table options, keyed by their SQL names. */
export interface Options {
  access_level: string;
  write_level: string;
  flush_policy: string;
  ttl_seconds: string;
}

export const DEFAULT_OPTIONS: Options = {
  access_level: "PRIVATE",
  write_level: "SERVICE",
  flush_policy: "",
  ttl_seconds: "",
};

const OPTIONS_BY_TABLE_TYPE: Record<string, (keyof Options)[]> = {
  USER: ["flush_policy"],
  SHARED: ["access_level", "write_level", "flush_policy"],
  STREAM: ["access_level", "ttl_seconds"],
};

const FIELDS: Record<
  keyof Options,
  { label: string; hint: string; options?: string[] }
> = {
  access_level: {
    label: "Access level",
    hint: "PUBLIC: all users read the same rows.",
    options: ["PRIVATE", "PUBLIC", "RESTRICTED"],
  },
  write_level: {
    label: "Write level",
    hint: "PUBLIC: all users who can read can also write.",
    options: ["SERVICE", "PUBLIC"],
  },
  flush_policy: {
    label: "Flush policy",
    hint: "When to flush to Parquet, such as rows:10000,interval:600",
  },
  ttl_seconds: {
    label: "Time to live (seconds)",
    hint: "Rows expire after this time.",
  },
};

/** Returns the options that differ from `before`, as a SQL option list. */
export function changedOptions(
  kind: string,
  options: Options,
  before: Options,
): string {
  return (OPTIONS_BY_TABLE_TYPE[kind] ?? [])
    .filter((name) => options[name] !== before[name])
    .map(
      (name) =>
        `${name.toUpperCase()} = ${name === "ttl_seconds" ? literal(options[name], "INT") : quoted(options[name])}`,
    )
    .join(", ");
}

export function OptionFields({
  kind,
  bind,
}: {
  kind: string;
  bind: Form<Options>["bind"];
}): ReactNode {
  return (
    <div className="side-by-side">
      {OPTIONS_BY_TABLE_TYPE[kind]?.map((name) => {
        const { options, ...texts } = FIELDS[name];
        return options ? (
          <SelectField
            key={name}
            options={options}
            {...texts}
            {...bind(name)}
          />
        ) : (
          <TextField key={name} {...texts} {...bind(name)} />
        );
      })}
    </div>
  );
}
