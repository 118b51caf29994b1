// The dialogs that create, alter and drop a policy.
import type { ReactNode } from "react";
import { MultilineField, SelectField, TextField } from "~/components/fields";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { applicationTables, type Table, useCatalog } from "~/lib/catalog";
import { useForm } from "~/lib/input-drafts";
import { identifier } from "~/lib/sql-text";
import {
  alterPolicy,
  CLAUSES,
  COMMANDS,
  clausesOf,
  createPolicy,
  KINDS,
  type Policy,
  withCommand,
} from "./policy-statements";
import {
  applyTemplate,
  BLANK,
  type Selections,
  TEMPLATES,
  type TemplateName,
} from "./templates";

type Props = Closable & { table: Table };

const KIND_HINTS = {
  PERMISSIVE: "Grants access. A row needs one permissive policy.",
  RESTRICTIVE:
    "Only limits access. A row must also satisfy every restrictive policy.",
};

export function CreatePolicyDialog({
  table,
  isFirst,
  onClose,
}: Props & { isFirst: boolean }): ReactNode {
  const { values, bind, set, discard } = useForm(`new-policy/${table.id}`, {
    ...BLANK,
    template: "Blank" as TemplateName,
    selections: {} as Selections,
  });
  const sharedTables = applicationTables(useCatalog().data).filter(
    ({ kind }) => kind === "SHARED",
  );
  const apply = (template: TemplateName, selections = values.selections) =>
    applyTemplate(template, table, sharedTables, selections);
  const fill = (template: TemplateName, selections = values.selections) =>
    set({ ...apply(template, selections)?.policy, template, selections });
  const templates = (Object.keys(TEMPLATES) as TemplateName[]).filter(
    (name) => name === values.template || apply(name),
  );
  return (
    <StatementDialog
      title={`New policy on ${table.id}`}
      action="Create policy"
      look="wide"
      sql={() => createPolicy(table, values)}
      onDone={discard}
      onClose={onClose}
    >
      <SelectField
        label="Template"
        hint={TEMPLATES[values.template].about}
        options={templates}
        value={values.template}
        onChange={(template) => fill(template)}
      />
      <div className="side-by-side">
        {apply(values.template)?.choices.map((choice) => (
          <SelectField
            key={choice.label}
            {...choice}
            onChange={(value) =>
              fill(values.template, {
                ...values.selections,
                [choice.label]: value,
              })
            }
          />
        ))}
      </div>
      <div className="side-by-side">
        <TextField label="Name" {...bind("name")} />
        <SelectField
          label="Command"
          options={COMMANDS}
          value={values.command}
          onChange={(command) => set(withCommand(values, command))}
        />
        <SelectField
          label="Kind"
          hint={KIND_HINTS[values.kind]}
          options={KINDS}
          {...bind("kind")}
        />
      </div>
      <ConditionFields policy={values} onChange={set} />
      {isFirst && (
        <p className="banner">
          The first policy enables row-level security permanently. Users can
          then read and write only the rows that a permissive policy allows.
        </p>
      )}
    </StatementDialog>
  );
}

export function EditPolicyDialog({
  table,
  policy,
  onClose,
}: Props & { policy: Policy }): ReactNode {
  const { values, bind, set, discard } = useForm(
    `policy/${table.id}/${policy.name}`,
    policy,
  );
  return (
    <StatementDialog
      title={`Edit ${policy.name}`}
      action="Alter policy"
      look="wide"
      sql={() => alterPolicy(table, policy, values)}
      onDone={discard}
      onClose={onClose}
    >
      <TextField
        label="Name"
        hint={`This is a ${policy.kind.toLowerCase()} policy for ${policy.command}. To change either, create a new policy.`}
        {...bind("name")}
      />
      <ConditionFields policy={values} onChange={set} />
    </StatementDialog>
  );
}

export function DropPolicyDialog({
  table,
  policy: { name, kind },
  onClose,
}: Props & { policy: Policy }): ReactNode {
  return (
    <StatementDialog
      title={`Drop ${name}`}
      action="Drop"
      isDangerous
      sql={() => `DROP POLICY ${identifier(name)} ON ${table.id}`}
      onClose={onClose}
    >
      <p>
        {kind === "RESTRICTIVE"
          ? "Users gain access to the rows that only this policy denies."
          : "Users lose access to the rows that only this policy allows. Row-level security stays enabled."}
      </p>
    </StatementDialog>
  );
}

function ConditionFields({
  policy,
  onChange,
}: {
  policy: Policy;
  onChange: (changes: Partial<Policy>) => void;
}): ReactNode {
  const hints = {
    using:
      "The SQL condition that existing rows must satisfy. Name the table of a subquery with its namespace.",
    check: `The SQL condition that new rows must satisfy.${policy.command === "INSERT" ? "" : " Without it, USING applies."}`,
  };
  return clausesOf(policy.command).map((clause) => (
    <MultilineField
      key={clause}
      className="condition"
      label={CLAUSES[clause]}
      hint={hints[clause]}
      rows={3}
      value={policy[clause]}
      onChange={(text) => onChange({ [clause]: text })}
    />
  ));
}
