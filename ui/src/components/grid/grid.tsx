// biome-ignore-all lint/a11y/noNoninteractiveElementToInteractiveRole: a table with a cursor is ARIA's grid.
import type { DataType, FileInfo } from "kalam-link";
import { ArrowUpRight } from "lucide-react";
import {
  type CSSProperties,
  type KeyboardEvent,
  type ReactNode,
  useId,
  useMemo,
  useRef,
  useState,
} from "react";
import {
  type Cells,
  cellPreview,
  cellText,
  fileOf,
  type RowSet,
  typeName,
} from "~/lib/format-cells";
import { isNumberType } from "~/lib/sql-text";
import { copy, notify } from "~/lib/toasts";
import { useDialog } from "../use-dialog";
import { CellViewer } from "./cell-viewer";
import { type Cursor, clampCursor, moveCursor } from "./cursor";
import { autoColumnWidths, GridHeader, type Sorting } from "./grid-header";
import { useRowWindow } from "./visible-rows";
import "./grid.css";

/** The callbacks that make a grid editable. */
export interface Editing {
  isSelected: (cells: Cells) => boolean;
  onSelect: (cells: Cells) => void;
  onDelete: (cells: Cells) => void;
  /** Starts editing a cell. Returns false if the cell is read-only. */
  onEdit: (cells: Cells, column: number) => boolean;
  /** Returns the editor to render in a cell while the cell is being edited. */
  editorOf: (cells: Cells, column: number) => ReactNode;
}

/** An action that leads from a cell to a related row. */
export interface CellLink {
  label: string;
  follow: () => void;
}

interface Props {
  label: string;
  set: RowSet;
  /** The number of rows on earlier pages. */
  rowsBefore?: number;
  sorting?: Sorting;
  editing?: Editing;
  /** Loads the whole value of a truncated cell. Returns `undefined` if the cell is not truncated. */
  complete?: (cells: Cells, column: number) => Promise<Cells> | undefined;
  linkOf?: (cells: Cells, column: number) => CellLink | undefined;
  /** Renders a file in the cell viewer. Only a grid that knows the file's table can load the file. */
  renderFile?: (file: FileInfo) => ReactNode;
  /** Returns the change to highlight a row for. The row flashes once for each `id`. */
  flashOf?: (cells: Cells) => { id: number; kind: string } | undefined;
}

/** A virtualized data grid. Only the visible rows are in the DOM, so it handles any number of rows. */
export function Grid({
  label,
  set,
  rowsBefore = 0,
  sorting,
  editing,
  complete,
  linkOf,
  renderFile,
  flashOf,
}: Props): ReactNode {
  const { fields, rows } = set;
  const id = useId();
  const table = useRef<HTMLTableElement>(null);
  const { first, end, height, offset, rowsPerPage, reveal } = useRowWindow(
    table,
    rows.length,
  );
  const [wanted, setCursor] = useState<Cursor>({ row: 0, column: 0 });
  const [resized, setResized] = useState(new Map<string, number>());
  const fitting = useMemo(() => autoColumnWidths(set), [set]);
  const { dialog, show, close } = useDialog();
  const cursor = clampCursor(wanted, rows.length, fields.length);
  const cells = rows[cursor.row];
  const field = fields[cursor.column];

  const withWholeCell = (cells: Cells, action: (whole: Cells) => void) => {
    const loading = complete?.(cells, cursor.column);
    if (loading) loading.then(action).catch(notify);
    else action(cells);
  };
  const open = ({ shiftKey }: { shiftKey: boolean }) => {
    if (!cells || !field) return;
    withWholeCell(cells, (whole) => {
      const file = fileOf(whole[cursor.column], field.data_type);
      if (shiftKey || !editing?.onEdit(whole, cursor.column))
        show(
          <CellViewer field={field} cell={whole[cursor.column]} onClose={close}>
            {file && renderFile?.(file)}
          </CellViewer>,
        );
    });
  };
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.target !== table.current || !cells || !field) return;
    const next = moveCursor(cursor, event, rowsPerPage);
    if (next) {
      const { row, column } = clampCursor(next, rows.length, fields.length);
      setCursor({ row, column });
      table.current.rows[0]?.cells[column + 1]?.scrollIntoView({
        block: "nearest",
        inline: "nearest",
      });
      reveal(row);
    } else if (event.key === "Enter" && event.altKey)
      linkOf?.(cells, cursor.column)?.follow();
    else if (event.key === "Enter") open(event);
    else if (event.key === " ") editing?.onSelect(cells);
    else if (event.key === "Delete") editing?.onDelete(cells);
    else if (event.key === "c" && (event.ctrlKey || event.metaKey))
      withWholeCell(cells, (whole) =>
        copy(cellText(whole[cursor.column], field.data_type) ?? ""),
      );
    else return;
    event.preventDefault();
  };
  const style = {
    "--gutter": `${String(rowsBefore + rows.length).length * 8 + (editing ? 48 : 24)}px`,
    "--columns": fields
      .map(({ name }, index) => `${resized.get(name) ?? fitting[index]}px`)
      .join(" "),
  } as CSSProperties;

  return (
    <>
      <table
        ref={table}
        className="grid"
        role="grid"
        tabIndex={0}
        style={style}
        aria-label={label}
        aria-rowcount={rows.length + 1}
        aria-activedescendant={
          cursor.row >= first && cursor.row < end
            ? `${id}-${cursor.row}-${cursor.column}`
            : undefined
        }
        onKeyDown={onKeyDown}
      >
        <GridHeader
          fields={fields}
          sorting={sorting}
          onResize={(name, width) =>
            setResized(new Map(resized).set(name, width))
          }
        />
        <tbody style={{ height }}>
          {rows.slice(first, end).map((cells, shown) => {
            const row = first + shown;
            const flash = flashOf?.(cells);
            return (
              <tr
                key={flash ? `flash ${flash.id}` : row}
                style={{ top: offset }}
                data-flash={flash?.kind}
                aria-rowindex={row + 2}
                aria-selected={editing?.isSelected(cells)}
              >
                <th scope="row" className="gutter">
                  {editing && (
                    <input
                      type="checkbox"
                      tabIndex={-1}
                      aria-label={`Select row ${rowsBefore + row + 1}`}
                      checked={editing.isSelected(cells)}
                      onChange={() => editing.onSelect(cells)}
                    />
                  )}
                  {rowsBefore + row + 1}
                </th>
                {fields.map(({ index, data_type }, column) => (
                  <td
                    key={index}
                    id={`${id}-${row}-${column}`}
                    className={
                      row === cursor.row && column === cursor.column
                        ? "cursor"
                        : undefined
                    }
                    onPointerDown={() => setCursor({ row, column })}
                    onDoubleClick={open}
                  >
                    {editing?.editorOf(cells, column) || (
                      <Cell
                        cell={cells[column]}
                        type={data_type}
                        link={linkOf?.(cells, column)}
                      />
                    )}
                  </td>
                ))}
              </tr>
            );
          })}
        </tbody>
      </table>
      {dialog}
    </>
  );
}

function Cell({
  cell,
  type,
  link,
}: {
  cell: unknown;
  type: DataType;
  link: CellLink | undefined;
}): ReactNode {
  return (
    <>
      <div className={isNumberType(typeName(type)) ? "number" : undefined}>
        {cellPreview(cell, type)?.replace(/\r?\n/g, " ↵ ") ?? <em>NULL</em>}
      </div>
      {link && (
        <button
          type="button"
          className="follow"
          tabIndex={-1}
          aria-label={link.label}
          title={`${link.label} (Alt+Enter)`}
          onClick={link.follow}
        >
          <ArrowUpRight aria-hidden />
        </button>
      )}
    </>
  );
}
