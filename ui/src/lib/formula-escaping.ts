// Prevents CSV formula injection. Text that a spreadsheet would evaluate gets a leading apostrophe, as in
// `kalam export --excel`.

const FORMULA = /^[' ]*[=+\-@\t\r\n]/;

export function escapeFormula(text: string): string {
  return FORMULA.test(text) ? `'${text}` : text;
}

export function unescapeFormula(text: string): string {
  return text.startsWith("'") && FORMULA.test(text) ? text.slice(1) : text;
}
