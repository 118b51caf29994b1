/** Returns a title without line breaks, which an `<input>` would remove. The first question can have some. */
export const oneLine = (title: string) => title.replace(/\s+/g, " ").trim();
