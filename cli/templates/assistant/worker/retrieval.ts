// Reads the attachments, or their best passages if they do not fit.
import { embed, embedMany } from "ai";
import type { RowOf } from "kalam-link";
import type { ChatRequest } from "kalam-link/ai";
import { compatible } from "./models.ts";
import { OPENAI_EMBEDDING_MODEL } from "./settings.ts";

// The procedure `ai.attach` splits a file in this way.
const PASSAGE_CHARACTERS = 1_000;
const PASSAGE_OVERLAP = 200;
const EMBEDDING_BATCH = 32;
const GAP = "\n[…]\n";
const PASSAGES = "FROM passages WHERE conversation_id = $1";
const WITHOUT_EMBEDDING = `SELECT attachment_id, number, body ${PASSAGES} AND embedding_model <> $2 ORDER BY attachment_id DESC LIMIT 1000`;

type Passage = RowOf<typeof WITHOUT_EMBEDDING>;

export interface Question {
  id: string;
  text: string;
  meaning: number[] | null;
  /** The date on the user's device, from the question's metadata. */
  date: unknown;
}

/** Returns the attachments as sections of the prompt. The newest are whole, and those that do not fit have their best passages. */
export async function readAttachments(
  { db, row, signal }: ChatRequest,
  question: Question,
  room: number,
): Promise<string[]> {
  const found = await db.query(
    `SELECT a.id, a.message_id, a.file ->> 'name' AS name, length(a.content) AS size
     FROM attachments a JOIN messages m ON m.conversation_id = $1 AND m.id = a.message_id
     WHERE a.conversation_id = $1 AND m.position < $2 ORDER BY a.id DESC LIMIT 100`,
    [row.conversation_id, row.position],
    { signal },
  );
  const files = found.rows();
  const total = files.reduce((sum, { size }) => sum + size, 0);
  const reserved = total > room ? room / 4 : 0;
  const large: bigint[] = [];
  let left = room;
  for (const { id, size } of files)
    if (size <= left - reserved) left -= size;
    else large.push(id);
  const wanted = Math.max(Math.floor(left / PASSAGE_CHARACTERS), 1);
  const passages = large.length
    ? await db.call<Passage>(
        "best_passages",
        [
          row.conversation_id,
          large,
          question.text,
          question.meaning,
          OPENAI_EMBEDDING_MODEL,
          wanted,
        ],
        { signal },
      )
    : [];
  const sections: string[] = [];
  for (const { id, name, size } of files.reverse())
    if (large.includes(id)) {
      const own = passages.filter(({ attachment_id }) => attachment_id === id);
      sections.push(
        `Excerpts from the file ${name}, whose ${size} characters do not fit. […] marks an omission:\n${joinPassages(own, size)}`,
      );
    } else {
      const file = await db.queryOne(
        "SELECT content FROM attachments WHERE conversation_id = $1 AND id = $2",
        [row.conversation_id, id],
        { signal },
      );
      if (file) sections.push(`The file ${name}:\n${file.content}`);
    }
  const latest = files.filter(({ message_id }) => message_id === question.id);
  if (latest.length > 0)
    sections.push(
      `Attached to the latest question: ${latest.map(({ name }) => name).join(", ")}`,
    );
  return sections;
}

/** Joins the passages of a file without their overlaps, and marks the gaps. */
function joinPassages(passages: Passage[], size: number): string {
  let [text, end] = ["", 0];
  for (const { number, body } of passages.sort((a, b) => a.number - b.number)) {
    const start = number * (PASSAGE_CHARACTERS - PASSAGE_OVERLAP);
    text += start > end ? GAP + body : [...body].slice(end - start).join("");
    end = start + PASSAGE_CHARACTERS;
  }
  return end < size ? text + GAP : text;
}

/** Embeds the conversation's new passages, and returns the question's embedding if a search can use it. */
export async function embedQuestion(
  { db, row, signal }: ChatRequest,
  text: string,
) {
  if (
    !OPENAI_EMBEDDING_MODEL ||
    !(await db.queryOne(`SELECT 1 ${PASSAGES} LIMIT 1`, [row.conversation_id], {
      signal,
    }))
  )
    return null;
  const options = {
    model: compatible.embeddingModel(OPENAI_EMBEDDING_MODEL),
    abortSignal: signal,
    maxRetries: 0,
  };
  const found = await db.query(
    WITHOUT_EMBEDDING,
    [row.conversation_id, OPENAI_EMBEDDING_MODEL],
    { signal },
  );
  const missing = found.rows();
  for (let start = 0; start < missing.length; start += EMBEDDING_BATCH) {
    const batch = missing.slice(start, start + EMBEDDING_BATCH);
    const { embeddings } = await embedMany({
      ...options,
      values: batch.map(({ body }) => body),
    });
    for (const [index, { attachment_id, number }] of batch.entries())
      await db.update(
        "passages",
        { conversation_id: row.conversation_id, attachment_id, number },
        {
          embedding: embeddings[index],
          embedding_model: OPENAI_EMBEDDING_MODEL,
        },
        { signal },
      );
  }
  return (
    await embed({ ...options, value: [...text].slice(0, 1_000).join("") })
  ).embedding;
}
