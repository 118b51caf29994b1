// The SQL formatter. It is a separate module so that only one dialect is bundled, and loaded on first use.
import { formatDialect, postgresql } from "sql-formatter";

export function formatSql(sql: string): string {
  return formatDialect(sql, { dialect: postgresql, keywordCase: "upper" });
}
