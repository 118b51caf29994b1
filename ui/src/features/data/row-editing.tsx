// Inserts, edits and deletes rows in the grid. Rows are identified by key, so a refresh never moves an edit to another
// row.
import { type ReactNode, type SyntheticEvent, useState } from "react";
import { CheckField, MultilineField } from "~/components/fields";
import type { Editing } from "~/components/grid/grid";
import { StatementDialog } from "~/components/statement-dialog";
import { useDialog } from "~/components/use-dialog";
import { plural } from "~/lib/format";
import { type Cells, cellText, fileOf, type RowSet } from "~/lib/format-cells";
import { useDraft } from "~/lib/input-drafts";
import { canBeEmpty } from "~/lib/sql-text";
import { CascadeWarning } from "./constraint-lists";
import { useForeignKeys } from "./constraints";
import { InsertDialog } from "./insert-dialog";
import {
  type Column,
  remove,
  rowCondition,
  type Target,
  update,
} from "./row-statements";
import { UpdateFileDialog } from "./update-file-dialog";
import { hasTypedInput, type InputProps, ValueField } from "./value-field";

/** An unsaved cell edit. `row` is the SQL condition that identifies the row. */
interface Edit {
  row: string;
  column: Column;
  text: string | null;
}

export function useRowEditing(
  target: Target,
  page: RowSet,
): {
  editing: Editing;
  selected: number;
  insertRow: () => void;
  deleteSelected: () => void;
  dialog: ReactNode;
} {
  const { dialog, show, close } = useDialog();
  const [marked, setMarked] = useState<string[]>([]);
  const [edit, setEdit] = useDraft<Edit | null>(
    `edit/${target.table.id}/${target.asUser}`,
    null,
  );
  const [isConfirming, setConfirming] = useState(false);
  const rowOf = (cells: Cells) => rowCondition(target, page, cells);
  // Ignore selected rows on other pages, so that only rows on the current page are deleted.
  const selected = page.rows.map(rowOf).filter((row) => marked.includes(row));
  const deleteRows = (rows: string[]) =>
    show(
      <StatementDialog
        title={`Delete ${plural(rows.length, "row")}`}
        action="Delete"
        isDangerous
        sql={() => remove(target, rows)}
        onDone={() => setMarked([])}
        onClose={close}
      >
        <CascadeWarning table={target.table} />
      </StatementDialog>,
    );
  const leaveCell = (event: SyntheticEvent) => {
    event.preventDefault();
    event.currentTarget.closest("table")?.focus();
  };
  const isEdited = (cells: Cells, index: number) =>
    edit?.column.column_name === page.fields[index]?.name &&
    edit?.row === rowOf(cells);
  const foreignKeyOf = useForeignKeys(target.table);
  // A picker does not fit in a cell, so its edit starts in the dialog.
  const needsDialog = (column: Column) =>
    hasTypedInput(column) || foreignKeyOf(column.column_name) !== undefined;
  const textOf = (column: string) => {
    const cells = page.rows.find((cells) => rowOf(cells) === edit?.row);
    const field = page.fields.find(({ name }) => name === column);
    return field ? cellText(cells?.[field.index], field.data_type) : null;
  };
  const key = foreignKeyOf(edit?.column.column_name ?? "");

  const editing: Editing = {
    isSelected: (cells) => selected.includes(rowOf(cells)),
    onSelect: (cells) =>
      setMarked(
        selected.includes(rowOf(cells))
          ? selected.filter((row) => row !== rowOf(cells))
          : [...selected, rowOf(cells)],
      ),
    onDelete: (cells) =>
      deleteRows(selected.length > 0 ? selected : [rowOf(cells)]),
    onEdit(cells, index) {
      const field = page.fields[index];
      const column = target.columns.find(
        ({ column_name }) => column_name === field?.name,
      );
      if (
        !field ||
        !column ||
        column.primary_key ||
        target.table.kind === "STREAM"
      )
        return false;
      if (field.data_type === "File")
        show(
          <UpdateFileDialog
            target={target}
            row={rowOf(cells)}
            column={column}
            current={fileOf(cells[index], field.data_type)}
            onClose={close}
          />,
        );
      else if (!isEdited(cells, index))
        setEdit({
          row: rowOf(cells),
          column,
          text: cellText(cells[index], field.data_type),
        });
      setConfirming(needsDialog(column));
      return true;
    },
    editorOf: (cells, index) =>
      edit &&
      !isConfirming &&
      isEdited(cells, index) && (
        <form
          onSubmit={(event) => {
            leaveCell(event);
            setConfirming(true);
          }}
          onKeyDown={(event) => {
            if (event.key === "Escape") {
              leaveCell(event);
              setEdit(undefined);
            }
          }}
        >
          <MultilineField
            compact
            autoFocus
            label={edit.column.column_name}
            onFocus={(event) => event.target.select()}
            {...inputOf(edit, setEdit)}
          />
        </form>
      ),
  };
  return {
    editing,
    selected: selected.length,
    insertRow: () => show(<InsertDialog target={target} onClose={close} />),
    deleteSelected: () => deleteRows(selected),
    dialog:
      edit && isConfirming ? (
        <StatementDialog
          title="Update row"
          action="Update"
          sql={() => update(target, edit.row, edit.column, edit.text)}
          onDone={() => setEdit(undefined)}
          onClose={() => {
            setConfirming(false);
            if (needsDialog(edit.column)) setEdit(undefined);
          }}
        >
          <div className="row-form">
            <ValueField
              column={edit.column}
              reference={key && { ...key, asUser: target.asUser, textOf }}
              {...inputOf(edit, setEdit)}
            />
          </div>
          {edit.column.nullable && (
            <CheckField
              label="Set to NULL"
              value={edit.text === null}
              onChange={(isNull) =>
                setEdit({ ...edit, text: isNull ? null : "" })
              }
            />
          )}
        </StatementDialog>
      ) : (
        dialog
      ),
  };
}

/** Binds an input to an edit. Blank input means NULL, except for text and BYTES columns, which have an empty value. */
function inputOf(
  edit: Edit,
  onChange: (edit: Edit) => void,
): Omit<InputProps, "label" | "hint"> {
  const blank = canBeEmpty(edit.column.data_type) ? "" : null;
  return {
    placeholder: edit.text === null || blank === null ? "NULL" : "",
    value: edit.text ?? "",
    onChange: (text) => onChange({ ...edit, text: text || blank }),
  };
}
