// Orders the functions of a WebAssembly module by similarity, which makes the deflated module about 1% smaller: deflate
// finds repetitions only within 32 KiB, and encodes near ones in fewer bits. wasm-opt moves the functions.

const CUSTOM_SECTION = 0;
const CODE_SECTION = 10;
const FUNCTION_NAMES_SUBSECTION = 1;
const HEADER_BYTES = 8;
/** The length of the byte sequences (n-grams) by which functions are compared. */
const NGRAM_BYTES = 6;
/** The weight of a placed function, relative to the function before it. */
const RECENCY_FACTOR = 1.1;

/** Returns the module with each function named after its new position, for wasm-opt's `--reorder-functions-by-name`. */
export function nameFunctionsBySimilarity(module) {
  const importCount = WebAssembly.Module.imports(
    new WebAssembly.Module(module),
  ).filter(({ kind }) => kind === "function").length;
  const positions = positionsBySimilarity(functionBodies(module).map(ngrams));
  const names = positions.flatMap((position, index) => [
    ...leb128(importCount + index),
    ...withLength(Buffer.from(String(position).padStart(6, "0"))),
  ]);
  const section = [
    ...withLength(Buffer.from("name")),
    FUNCTION_NAMES_SUBSECTION,
    ...withLength([...leb128(positions.length), ...names]),
  ];
  return Buffer.from([...module, CUSTOM_SECTION, ...withLength(section)]);
}

function functionBodies(module) {
  let at = HEADER_BYTES;
  const readLeb128 = () => {
    const byte = module.readUInt8(at++);
    return byte < 128 ? byte : byte - 128 + 128 * readLeb128();
  };
  const readBytes = () => {
    const length = readLeb128();
    at += length;
    return module.subarray(at - length, at);
  };
  while (module[at++] !== CODE_SECTION) readBytes();
  // Skips the length of the section.
  readLeb128();
  return Array.from({ length: readLeb128() }, readBytes);
}

function ngrams(body) {
  const found = new Set();
  for (let at = 0; at + NGRAM_BYTES <= body.length; at += 1)
    found.add(body.toString("latin1", at, at + NGRAM_BYTES));
  return [...found];
}

/** Returns each function's position. The next function is the one that shares the most rare n-grams with recent ones. */
function positionsBySimilarity(functions) {
  const stats = new Map();
  for (const ngram of functions.flat()) {
    if (!stats.has(ngram)) stats.set(ngram, { uses: 0, weight: 0 });
    stats.get(ngram).uses += 1;
  }
  const shared = functions.map((all) =>
    all.map((ngram) => stats.get(ngram)).filter(({ uses }) => uses > 1),
  );
  const score = (index) =>
    shared[index].reduce((sum, { weight }) => sum + weight, 0) /
    (functions[index].length + NGRAM_BYTES);

  const positions = [];
  const remaining = [...functions.keys()];
  for (const position of functions.keys()) {
    const scores = remaining.map(score);
    const [next] = remaining.splice(scores.indexOf(Math.max(...scores)), 1);
    positions[next] = position;
    for (const ngram of shared[next])
      ngram.weight = RECENCY_FACTOR ** position / ngram.uses;
  }
  return positions;
}

const leb128 = (value) =>
  value < 128 ? [value] : [128 + (value % 128), ...leb128(value >> 7)];

const withLength = (bytes) => [...leb128(bytes.length), ...bytes];
