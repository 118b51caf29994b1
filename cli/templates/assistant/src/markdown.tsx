// Renders a model's output, which an attachment can control. HTML appears as text, and `javascript:` URLs are removed.
import {
  type CodeHeaderProps,
  escapeCurrencyDollars,
  MarkdownTextPrimitive,
  normalizeMathDelimiters,
  type SyntaxHighlighterProps,
} from "@assistant-ui/react-markdown";
import highlighter from "highlight.js/lib/common";
import {
  type ComponentProps,
  createContext,
  useContext,
  useMemo,
  useState,
} from "react";
import rehypeKatex from "rehype-katex";
import remarkGfm from "remark-gfm";
import remarkMath from "remark-math";
import { IconButton } from "./icon";
import "katex/dist/katex.min.css";

const COMPONENTS = {
  CodeHeader,
  SyntaxHighlighter,
  a: Link,
  // Loading an image would send its URL, which can contain the conversation, to another server.
  img: ({ src, alt }: ComponentProps<"img">) => (
    <Link href={src}>{alt || "Image"}</Link>
  ),
  input: ({ checked }: ComponentProps<"input">) => (checked ? "☑" : "☐"),
  pre: ({ children }: ComponentProps<"pre">) => (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it.
    <pre tabIndex={0}>{children}</pre>
  ),
  span: ({
    node: _,
    ...props
  }: ComponentProps<"span"> & { node?: unknown }) => (
    // The keyboard must be able to scroll a wide formula.
    <span
      {...props}
      tabIndex={props.className === "katex-display" ? 0 : undefined}
    />
  ),
  table: ({ children }: ComponentProps<"table">) => (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it.
    <table tabIndex={0}>{children}</table>
  ),
};

/** A formula that is invalid, or still streaming, appears as its source. Sizes are in em. */
const KATEX = { errorColor: "inherit", strict: false, maxSize: 10 };

/** Models write `\(x\)` as well as `$x$`, and a price is not a formula. */
const prepareMath = (text: string) =>
  escapeCurrencyDollars(normalizeMathDelimiters(text));

interface Node {
  type: string;
  data?: object;
  children?: Node[];
}

/** Displays a formula that is a whole paragraph. remark-math treats `$$x$$` on one line as inline. */
const displayLoneFormulas = () => (root: Node) => {
  for (const { type, children: [only, other] = [] } of root.children ?? [])
    if (type === "paragraph" && only?.type === "inlineMath" && !other)
      only.data = {
        ...only.data,
        hProperties: { className: ["math-display"] },
      };
};

export function Markdown() {
  return (
    <MarkdownTextPrimitive
      className="markdown"
      components={COMPONENTS}
      preprocess={prepareMath}
      remarkPlugins={[remarkGfm, remarkMath, displayLoneFormulas]}
      rehypePlugins={[[rehypeKatex, KATEX]]}
      smooth={false}
      defer
    />
  );
}

/** Keeps the link of an image from covering the link around it. */
const IsInLink = createContext(false);

function Link({ href, children, ...rest }: ComponentProps<"a">) {
  const isInLink = useContext(IsInLink);
  if ("data-footnote-backref" in rest) return null;
  // The URL's fragment selects the conversation, so a link to a footnote would open an empty chat.
  return href && !href.startsWith("#") && !isInLink ? (
    <a href={href} target="_blank" rel="noreferrer">
      <IsInLink value>{children}</IsInLink>
    </a>
  ) : (
    children
  );
}

function CodeHeader({ language, code }: CodeHeaderProps) {
  const [isCopied, setIsCopied] = useState(false);
  return (
    <div className="code-header">
      <span>{language}</span>
      <IconButton
        icon={isCopied ? "check" : "copy"}
        label="Copy the code"
        onClick={() =>
          navigator.clipboard.writeText(code).then(() => setIsCopied(true))
        }
        onBlur={() => setIsCopied(false)}
      />
    </div>
  );
}

function SyntaxHighlighter({
  components: { Pre },
  language,
  code,
}: SyntaxHighlighterProps) {
  const html = useMemo(() => {
    const known = highlighter.getLanguage(language) ? language : "plaintext";
    return { __html: highlighter.highlight(code, { language: known }).value };
  }, [code, language]);
  return (
    <Pre>
      {/* biome-ignore lint/security/noDangerouslySetInnerHtml: highlight.js escapes the code. */}
      <code dangerouslySetInnerHTML={html} />
    </Pre>
  );
}
