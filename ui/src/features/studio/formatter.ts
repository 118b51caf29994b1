// A module of its own, so that one dialect of the formatter is fetched, and only when it is used.
import { formatDialect, postgresql } from "sql-formatter";

export function formatted(sql: string): string {
  return formatDialect(sql, { dialect: postgresql, keywordCase: "upper" });
}
