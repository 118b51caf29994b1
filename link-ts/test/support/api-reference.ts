// Renders docs/sdk/javascript-api.md from the declarations and doc comments of the package's exports.
import ts from "typescript";

const INTRODUCTION = `# JavaScript API reference

<!-- Generated from the source. To update, in link-ts: KALAMDB_UPDATE_REFERENCE=1 npx vitest run documentation -->

The [guide](javascript.md) explains the behaviour of these exports, and your editor shows an example for each. \`T\` is a row type,
\`D\` is a [generated \`Database\`](../tools/gen.md), \`S\` is a [SQL string](typed-sql.md), and \`params\` has the values of \`$1\`, \`$2\` and so on. Each \`on…\` method returns
a function that removes its listener.`;

const printer = ts.createPrinter({ removeComments: true });

/** Returns the page. `modules` maps each import path to its entry point. An export appears under its first module. */
export function renderReference(
  program: ts.Program,
  modules: Record<string, string>,
): string {
  const checker = program.getTypeChecker();
  const rendered = new Set<ts.Symbol>();
  const blocks = [INTRODUCTION];
  for (const [name, path] of Object.entries(modules)) {
    const file = program.getSourceFile(path) as ts.Node;
    const symbols = checker
      .getExportsOfModule(checker.getSymbolAtLocation(file) as ts.Symbol)
      .map((symbol) =>
        symbol.flags & ts.SymbolFlags.Alias
          ? checker.getAliasedSymbol(symbol)
          : symbol,
      )
      .sort((a, b) => a.name.localeCompare(b.name, "en"));
    blocks.push(`## ${name}`);
    const repeated = symbols.filter((symbol) => rendered.has(symbol));
    if (repeated.length > 0)
      blocks.push(
        `This module also exports ${repeated.map(({ name }) => code(name)).join(", ")}.`,
      );
    for (const symbol of symbols.filter((symbol) => !rendered.has(symbol))) {
      rendered.add(symbol);
      blocks.push(`### \`${symbol.name}\``);
      for (const node of symbol.declarations ?? [])
        blocks.push(describe(node), summary(node), listMembers(node));
    }
  }
  return `${blocks.filter(Boolean).join("\n\n")}\n`;
}

/** Returns what the heading and the members do not show: a signature, a definition or the base types. */
function summary(node: ts.Declaration): string {
  if (ts.isFunctionDeclaration(node)) return code(signature(node));
  if (ts.isTypeAliasDeclaration(node))
    return code(print(node).replace("export ", ""));
  if (!ts.isClassDeclaration(node) && !ts.isInterfaceDeclaration(node))
    return "";
  const bases = node.heritageClauses?.map(print).join(" ");
  return bases ? code(`${node.name?.text} ${bases}`) : "";
}

function listMembers(node: ts.Node): string {
  return membersOf(node)
    .map((member) =>
      [`- ${code(signature(member))}`, describe(member).replace(/\s+/g, " ")]
        .filter(Boolean)
        .join(": "),
    )
    .join("\n");
}

/** Returns the public members. Those of a type literal are part of its definition, so they need a comment to be listed. */
function membersOf(node: ts.Node): ts.NamedDeclaration[] {
  if (ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node))
    return [...node.members].filter(isPublic);
  if (ts.isObjectLiteralExpression(node)) return [...node.properties];
  if (ts.isTypeLiteralNode(node)) return node.members.filter(describe);
  if (ts.isFunctionLike(node)) return [];
  return node.getChildren().flatMap(membersOf);
}

function isPublic(
  member: ts.NamedDeclaration,
  index: number,
  members: ts.NamedDeclaration[],
): boolean {
  const name = member.name?.getText();
  const implementsOverloads =
    ts.isMethodDeclaration(member) &&
    member.body &&
    members[index - 1]?.name?.getText() === name;
  const isHidden = ts
    .getJSDocTags(member)
    .some(({ tagName }) => ["internal", "hidden"].includes(tagName.text));
  return !name?.startsWith("#") && !implementsOverloads && !isHidden;
}

function signature(node: ts.NamedDeclaration): string {
  const { type, questionToken, initializer } = node as ts.ParameterDeclaration;
  const isParameter = ts.isParameter(node);
  const isOptional = questionToken || (isParameter && initializer);
  const rest = isParameter && node.dotDotDotToken ? "..." : "";
  const name = node.name
    ? `${rest}${ts.isObjectBindingPattern(node.name) ? "options" : print(node.name)}${isOptional ? "?" : ""}`
    : `new ${(node.parent as ts.ClassDeclaration).name?.text}`;
  const callable = initializer && !isParameter ? initializer : node;
  if (!ts.isFunctionLike(callable) || ts.isGetAccessor(callable))
    return type ? `${name}: ${print(type)}` : name;
  const generics = callable.typeParameters
    ?.map(({ name }) => name.text)
    .join(", ");
  const parameters = callable.parameters.map(signature).join(", ");
  const result = callable.type ? `: ${print(callable.type)}` : "";
  return `${name}${generics ? `<${generics}>` : ""}(${parameters})${result}`;
}

/** Returns the doc comment without its examples. */
function describe(node: ts.Node): string {
  const comment = ts.getJSDocCommentsAndTags(node).find(ts.isJSDoc);
  const notes = (comment?.tags ?? [])
    .filter(({ tagName }) => tagName.text !== "example")
    .map(
      (tag) =>
        `*${tag.tagName.text}:* ${ts.getTextOfJSDocComment(tag.comment)}`,
    );
  return [ts.getTextOfJSDocComment(comment?.comment), ...notes]
    .join(" ")
    .replace(/\{@link (.+?) ?\}/g, "`$1`")
    .trim();
}

function print(node: ts.Node): string {
  return printer
    .printNode(ts.EmitHint.Unspecified, node, node.getSourceFile())
    .replace(/\s+/g, " ")
    .trim();
}

function code(text: string): string {
  return text.includes("`") ? `\`\` ${text} \`\`` : `\`${text}\``;
}
