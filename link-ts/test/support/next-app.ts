// Creates Next.js apps for `kalam init ai-sdk`, and reads the files that the guides show for them.
import { onTestFinished, vi } from "vitest";
import { blocksOf } from "./doc-examples.js";
import { startMockModel } from "./mock-model.js";
import { Project } from "./project.js";

type Files = Record<string, string>;

const TSCONFIG = {
  compilerOptions: {
    strict: true,
    skipLibCheck: true,
    target: "es2022",
    module: "esnext",
    moduleResolution: "bundler",
    paths: { "@/*": ["./*"], "@ui/*": ["./ui/*"], "@util/*": ["./util/*"] },
  },
};

/** Runs `kalam init ai-sdk` in an app without pages, whose OpenAI provider calls the returned model. */
export async function createNextApp(packages: Files = {}) {
  const model = await startMockModel();
  vi.stubEnv("OPENAI_BASE_URL", model.url).stubEnv("OPENAI_API_KEY", "test");
  onTestFinished(() => void vi.unstubAllEnvs());
  const manifest = {
    scripts: { dev: "next dev" },
    dependencies: {
      next: "16",
      react: "19",
      "react-dom": "19",
      zod: "4",
      ai: "7",
      "@ai-sdk/react": "4",
      "@ai-sdk/openai": "4",
      ...packages,
    },
    devDependencies: {
      typescript: "5.9.3",
      "@types/node": "26",
      "@types/react": "19",
    },
  };
  const files = {
    "package.json": JSON.stringify(manifest),
    "tsconfig.json": JSON.stringify(TSCONFIG),
    "app/layout.jsx":
      "export default function Layout({ children }) { return <html><body>{children}</body></html>; }",
  };
  return { project: new Project(files, "ai-sdk"), model };
}

/** Returns the path and the content of each code block that starts with its path. Of a diff, it returns the new version. */
export function filesOf(page: string): [path: string, text: string][] {
  const changed = blocksOf(page, "diff").map((diff) =>
    diff.replaceAll(/^-.*\n|^[+ ]/gm, ""),
  );
  return [...changed, ...blocksOf(page, "ts")].flatMap((text) => {
    const path = /^\/\/ (\S+\.tsx?)\n/.exec(text)?.[1];
    return path ? [[path, text] as [string, string]] : [];
  });
}
