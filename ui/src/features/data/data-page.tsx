import { Plus, Table2, Upload } from "lucide-react";
import { type DragEvent, type ReactNode, useRef, useState } from "react";
import { useLocation } from "wouter";
import { Button } from "~/components/button";
import { PageHeader } from "~/components/page-elements";
import { Empty, QueryContent } from "~/components/placeholders";
import { useDialog } from "~/components/use-dialog";
import { tablePath, useCatalog } from "~/lib/catalog";
import { useCommands } from "~/lib/commands";
import { useConnection } from "~/lib/session-context";
import { notify } from "~/lib/toasts";
import { CreateTableDialog } from "./create-table";
import type { ParsedFile } from "./import/read-file";
import { TableTree } from "./table-tree";
import { TableView } from "./table-view";
import "./data.css";

export function Page(): ReactNode {
  const catalog = useCatalog();
  const [path] = useLocation();
  const mayCreate = useConnection().isAtLeast("service");
  const { dialog, show, close } = useDialog();
  const [file, setFile] = useState<ParsedFile>();
  const [isDragging, setDragging] = useState(false);
  const picker = useRef<HTMLInputElement>(null);
  const table = catalog.data
    ?.flatMap(({ tables }) => tables)
    .find((table) => tablePath(table) === path);
  const create = (file?: ParsedFile) =>
    show(
      <CreateTableDialog
        file={file}
        onCreated={() => setFile(file)}
        onClose={close}
      />,
    );
  const pick = () => picker.current?.click();
  useCommands([
    mayCreate && { name: "New table", run: () => create() },
    { name: "Import a file", run: pick },
  ]);

  const importFile = async ([chosen, ...more]: Iterable<File>) => {
    if (!chosen) return;
    if (more.length > 0) throw new Error("Import one file at a time.");
    if (table ? table.kind.endsWith("VIEW") : !mayCreate)
      throw new Error("Open the table that you want to import into first.");
    const { readFile } = await import("./import/read-file");
    (table ? setFile : create)(await readFile(chosen));
  };
  const drag = (event: DragEvent) => {
    if (!event.dataTransfer.types.includes("Files")) return;
    event.preventDefault();
    setDragging(event.type === "dragover");
    if (event.type === "drop")
      importFile(event.dataTransfer.files).catch(notify);
  };
  return (
    <QueryContent query={catalog}>
      {(namespaces) => (
        <section
          className="split"
          aria-label="Data"
          data-drop={
            isDragging
              ? `Drop to import into ${table?.id ?? "a new table"}`
              : undefined
          }
          onDragOver={drag}
          onDragLeave={drag}
          onDrop={drag}
        >
          <TableTree
            namespaces={namespaces}
            current={table}
            onCreate={mayCreate ? () => create() : undefined}
          />
          <div className="pane">
            {table ? (
              <TableView
                key={table.id}
                table={table}
                file={file}
                onImport={pick}
                onImported={() => setFile(undefined)}
              />
            ) : (
              <>
                <PageHeader title="Data" about="Browse and edit table rows" />
                <Empty
                  icon={Table2}
                  title={
                    path === "/data" ? "Choose a table" : "Table not found"
                  }
                  action={
                    mayCreate && (
                      <div className="spread">
                        <Button
                          look="primary"
                          icon={Plus}
                          onClick={() => create()}
                        >
                          Create a table
                        </Button>
                        <Button icon={Upload} onClick={pick}>
                          Import a file
                        </Button>
                      </div>
                    )
                  }
                >
                  {mayCreate
                    ? "Select a table from the list or create a new one. To create a table from a CSV, JSON or Parquet file, drop the file here."
                    : "Select a table from the list. Ask a dba if you need a new one."}
                </Empty>
              </>
            )}
          </div>
          <input
            ref={picker}
            type="file"
            hidden
            onChange={({ target }) => {
              importFile(target.files ?? []).catch(notify);
              target.value = "";
            }}
          />
          {dialog}
        </section>
      )}
    </QueryContent>
  );
}
