import type { FileInfo } from "kalam-link";
import { useKalam } from "kalam-link/react";
import type { ReactNode } from "react";
import type { Turns } from "./schema";
import { Form } from "./shared/form";

/** Shows a question and its answer. `table` has the attachment, and `children` show the answer's status. */
export function Turn(props: {
  table: string;
  turn: Pick<Turns, "question" | "attachment" | "answer">;
  children?: ReactNode;
}) {
  const client = useKalam();
  const { question, attachment, answer } = props.turn;
  const download = async (file: FileInfo) => {
    const response = await client.downloadFile(props.table, file);
    const link = document.createElement("a");
    link.href = URL.createObjectURL(await response.blob());
    link.download = file.name;
    link.click();
  };
  return (
    <li className="turn">
      <div className="question">
        <p>{question}</p>
        {attachment && (
          <Form
            button={attachment.name}
            onSubmit={() => download(attachment)}
          />
        )}
      </div>
      <p className="answer">{answer}</p>
      <footer>{props.children}</footer>
    </li>
  );
}
