// Builds the response that a caller receives from the server's envelope.
import type { Envelope } from "./http.js";
import { parseExactly } from "./timestamps.js";
import type { QueryAnswer, Row } from "./types.js";
import { RowReader, type ValueOptions } from "./values.js";

export function answerOf(
  { results, took, text, outcome }: Envelope,
  values: ValueOptions,
): QueryAnswer {
  const exactResults = () => {
    const body = parseExactly<Envelope & { outcomes: Envelope[] }>(text);
    return (outcome === undefined ? body : body.outcomes[outcome])?.results;
  };
  return {
    results,
    took,
    rows: <T = Row>(statement = results.length - 1): T[] => {
      const { schema = [], rows = [] } = results[statement] ?? {};
      const reader = new RowReader(schema, values);
      const exact = rows.some(reader.isRounded)
        ? exactResults()?.[statement]?.rows
        : undefined;
      return (exact ?? rows).map((cells) => reader.object<T>(cells));
    },
  };
}

/** Removes the results of BEGIN and COMMIT from the response to a transaction. */
export function insideTransaction({
  results,
  took,
  rows,
}: QueryAnswer): QueryAnswer {
  return {
    results: results.slice(1, -1),
    took,
    rows: <T = Row>(statement = results.length - 3) => rows<T>(statement + 1),
  };
}
