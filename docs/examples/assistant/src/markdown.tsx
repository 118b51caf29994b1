// Renders a model's output, which an attachment can control. HTML appears as text, and `javascript:` URLs are removed.
import {
  type CodeHeaderProps,
  MarkdownTextPrimitive,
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
import remarkGfm from "remark-gfm";
import { IconButton } from "./icon";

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
  table: ({ children }: ComponentProps<"table">) => (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll it.
    <table tabIndex={0}>{children}</table>
  ),
};

export function Markdown() {
  return (
    <MarkdownTextPrimitive
      className="markdown"
      components={COMPONENTS}
      remarkPlugins={[remarkGfm]}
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
