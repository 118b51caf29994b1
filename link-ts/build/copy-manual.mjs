// Copies the manual into the package, where a coding agent finds the pages for its version. The internals stay out.
import {
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { dirname, join, relative } from "node:path";

const root = join(import.meta.dirname, "../..");
const target = join(root, "link-ts/docs");
const { repository } = JSON.parse(
  readFileSync(join(root, "link-ts/package.json"), "utf8"),
);
const ONLINE = `${repository.url.replace(/^git\+|\.git$/g, "")}/blob/main`;
/** The target of a relative link, without its fragment. Code blocks are matched too, so that they stay unchanged. */
const LINK = /^```.*?^```$|(?<=\]\()(?!\w+:)([^)#\s]+)/gms;

/** Returns a file's path in the package. The manual includes the files of templates that it links to. */
const placeOf = (path) => path.replace(/^cli\/templates\//, "docs/examples/");

const isShipped = (path) =>
  /^docs\/(?!internals\/|images\/)/.test(placeOf(path)) &&
  statSync(join(root, path), { throwIfNoEntry: false })?.isFile();

rmSync(target, { recursive: true, force: true });
// The loop also visits the files that it adds.
const paths = new Set(["docs/README.md"]);
for (const path of paths) {
  const rewrite = (match, link) => {
    if (!link) return match;
    const linked = join(dirname(path), link);
    if (linked === "link-ts/README.md")
      return relative(dirname(placeOf(path)), "README.md");
    if (!isShipped(linked)) return `${ONLINE}/${linked}`;
    paths.add(linked);
    return relative(dirname(placeOf(path)), placeOf(linked));
  };
  const text = readFileSync(join(root, path), "utf8");
  const copy = join(target, "..", placeOf(path));
  mkdirSync(dirname(copy), { recursive: true });
  writeFileSync(
    copy,
    path.endsWith(".md") ? text.replace(LINK, rewrite) : text,
  );
}
