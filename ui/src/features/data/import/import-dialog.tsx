import { useMutation, useQueryClient } from "@tanstack/react-query";
import { KalamError } from "kalam-link";
import { type ReactNode, useMemo, useRef, useState } from "react";
import { Button } from "~/components/button";
import { Code } from "~/components/code";
import { Dialog } from "~/components/dialog";
import { CheckField, SelectField } from "~/components/fields";
import { ErrorBox } from "~/components/placeholders";
import type { Closable } from "~/components/statement-dialog";
import { count, plural } from "~/lib/format";
import { unescapeFormula } from "~/lib/formula-escaping";
import { attempt } from "~/lib/result-or-error";
import { useConnection } from "~/lib/session-context";
import { notify } from "~/lib/toasts";
import type { Target } from "../row-statements";
import { matchColumn } from "./infer-schema";
import {
  type Batch,
  batchesOf,
  type Choices,
  rowNumberOf,
  SKIPPED,
  UNMAPPED,
} from "./insert-batches";
import type { ParsedFile } from "./read-file";

const PREVIEW_CHARS = 400;

export function ImportDialog({
  target: { table, columns, asUser },
  file: wholeFile,
  onClose,
}: Closable & { target: Target; file: ParsedFile }): ReactNode {
  const { client } = useConnection();
  const cache = useQueryClient();
  // Blank rows from a spreadsheet are usually noise, but in a database export a blank row is a row of NULLs.
  const [keepsBlankRows, setKeepsBlankRows] = useState(false);
  const withoutBlankRows = useMemo(() => dropBlankRows(wholeFile), [wholeFile]);
  const blankRows = wholeFile.rows.length - withoutBlankRows.rows.length;
  const file = keepsBlankRows ? wholeFile : withoutBlankRows;
  const names = columns.map(({ column_name }) => column_name);
  const [hasApostrophes] = useState(
    () =>
      Boolean(file.separator) &&
      file.rows.some((cells) =>
        cells.some((text) => text && unescapeFormula(text) !== text),
      ),
  );
  const [choices, choose] = useState<Choices>(() => ({
    removesApostrophes: hasApostrophes,
    mapping: file.headers.map(
      (header) => matchColumn(header, names) ?? UNMAPPED,
    ),
  }));
  const batches = useMemo(
    () => attempt(() => batchesOf({ table, columns, asUser }, file, choices)),
    [table, columns, asUser, file, choices],
  );
  const [done, setDone] = useState({ batches: 0, rows: 0 });
  const job = useRef({
    id: Math.random().toString(36),
    isStopped: false,
  }).current;
  const run = useMutation({
    async mutationFn(all: Batch[]) {
      let { batches, rows } = done;
      for (const batch of all.slice(batches)) {
        if (job.isStopped) break;
        // The request id makes the batch idempotent, so retrying after a lost response does not insert it twice.
        await client
          .query(batch.sql, [], { requestId: `${job.id}-${batches}` })
          .catch((error) => {
            throw withFileRow(error, file, rows);
          });
        [batches, rows] = [batches + 1, rows + batch.rows];
        setDone({ batches, rows });
      }
      notify(`Imported ${count(rows)} of ${plural(file.rows.length, "row")}`);
      onClose();
    },
    onSettled: () => cache.invalidateQueries(),
  });
  const stop = () => {
    job.isStopped = true;
    onClose();
  };
  const preview = batches instanceof Error ? "" : (batches[0]?.sql ?? "");
  return (
    <Dialog
      look="wide"
      title={`Import ${file.name} into ${table.id}`}
      onClose={stop}
    >
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (!(batches instanceof Error || run.isPending)) run.mutate(batches);
        }}
      >
        <p className="muted">
          {plural(file.rows.length, "row")}, read as {file.format}. Choose the
          target column for each column in the file.
        </p>
        <fieldset
          className="side-by-side"
          aria-label="Columns"
          disabled={run.isPending || done.rows > 0}
        >
          {[...file.headers.entries()].map(([place, header]) => (
            <SelectField
              key={place}
              label={header || `Column ${place + 1}`}
              hint={file.rows[0]?.[place]?.slice(0, 28)}
              options={[UNMAPPED, SKIPPED, ...names]}
              value={choices.mapping[place] ?? UNMAPPED}
              onChange={(name) =>
                choose({
                  ...choices,
                  mapping: choices.mapping.with(place, name),
                })
              }
            />
          ))}
          {hasApostrophes && (
            <CheckField
              label="Remove the apostrophe that exports put before = + - @"
              value={choices.removesApostrophes}
              onChange={(removesApostrophes) =>
                choose({ ...choices, removesApostrophes })
              }
            />
          )}
          {blankRows > 0 && (
            <CheckField
              label={`Import ${plural(blankRows, "blank row")} as NULL`}
              value={keepsBlankRows}
              onChange={setKeepsBlankRows}
            />
          )}
        </fieldset>
        {preview && (
          <Code label="SQL to run">
            {preview.length > PREVIEW_CHARS
              ? `${preview.slice(0, PREVIEW_CHARS)} …`
              : preview}
          </Code>
        )}
        <ErrorBox error={batches instanceof Error ? batches : run.error} />
        {!run.isIdle && (
          <div className="spread">
            <output>
              {plural(done.rows, "row")} written.
              {run.isError && done.rows > 0 && " Select Import to resume."}
            </output>
            <progress
              aria-label="Rows written"
              value={done.rows}
              max={file.rows.length}
            />
          </div>
        )}
        <footer>
          <Button onClick={stop}>{run.isPending ? "Stop" : "Cancel"}</Button>
          <Button
            type="submit"
            look="primary"
            disabled={!preview}
            aria-busy={run.isPending}
          >
            Import
          </Button>
        </footer>
      </form>
    </Dialog>
  );
}

function dropBlankRows(file: ParsedFile): ParsedFile {
  if (!file.separator) return file;
  const isKept = (_: unknown, index: number) =>
    file.rows[index]?.some((cell) => cell !== null);
  return {
    ...file,
    rows: file.rows.filter(isKept),
    rowNumbers: file.rowNumbers?.filter(isKept),
  };
}

/** Replaces the server's row number, which counts within a batch that follows `rowsBefore` rows. */
function withFileRow(
  error: unknown,
  file: ParsedFile,
  rowsBefore: number,
): unknown {
  if (error instanceof KalamError && error.row) {
    const number = rowNumberOf(file, rowsBefore + error.row - 1);
    const inBatch = new RegExp(`\\brow ${error.row}\\b`);
    error.message = inBatch.test(error.message)
      ? error.message.replace(inBatch, `row ${number}`)
      : `${error.message} (row ${number})`;
  }
  return error;
}
