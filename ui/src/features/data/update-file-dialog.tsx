import type { FileInfo } from "kalam-link";
import { type ReactNode, useState } from "react";
import { CheckField } from "~/components/fields";
import { type Closable, StatementDialog } from "~/components/statement-dialog";
import { FilePreview } from "./file-preview";
import { type Upload, UploadField, uploadText } from "./file-uploads";
import { type Column, type Target, update } from "./row-statements";

interface Props extends Closable {
  target: Target;
  /** The SQL condition that identifies the row. */
  row: string;
  column: Column;
  current: FileInfo | undefined;
}

/** A dialog that shows the file of a cell, and replaces or removes the file. */
export function UpdateFileDialog({
  target,
  row,
  column,
  current,
  onClose,
}: Props): ReactNode {
  const name = column.column_name;
  const [upload, setUpload] = useState<Upload>();
  const [isNull, setNull] = useState(false);
  return (
    <StatementDialog
      title="Update row"
      action="Update"
      sql={() =>
        update(target, row, column, isNull ? null : uploadText(name, upload))
      }
      onClose={onClose}
    >
      {current && <FilePreview target={target} file={current} />}
      <UploadField
        target={target}
        label={name}
        value={upload}
        onChange={setUpload}
      />
      {current && column.nullable && (
        <CheckField label="Set to NULL" value={isNull} onChange={setNull} />
      )}
    </StatementDialog>
  );
}
