//! Finds the SQL strings that a project's sources pass to `kalam-link`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::tokens::{Kind, Part, Token, tokens};

const EXTENSIONS: [&str; 9] = [
    "ts", "tsx", "mts", "cts", "js", "jsx", "mjs", "vue", "svelte",
];
const SKIPPED_DIRECTORIES: [&str; 5] = ["node_modules", "dist", "build", "coverage", "vendor"];

/// The functions and methods that take SQL, each with the index of that argument.
const CALLS: [(&str, usize, Usage); 9] = [
    ("query", 0, Usage::Once),
    ("queryOne", 0, Usage::Once),
    ("live", 0, Usage::Live),
    ("follow", 0, Usage::Live),
    ("useLiveQuery", 0, Usage::Live),
    ("useQuery", 0, Usage::Once),
    ("subscribeWithSql", 0, Usage::Live),
    ("transaction", 0, Usage::Once),
    ("liveStore", 1, Usage::Live),
];

/// The functions of Vue that wrap a value or a getter.
const REFS: [&str; 3] = ["ref", "shallowRef", "computed"];

/// The comment that exempts the calls on its line and on the next.
const IGNORE: &str = "// kalam-ignore";

/// The longest chain of constants that is followed.
const DEPTH_MAX: usize = 8;

/// The text of each source file, by its path.
pub type Sources = BTreeMap<PathBuf, String>;

/// A SQL string, and the call that has it.
#[derive(Debug, PartialEq, Eq)]
pub struct Found {
    pub sql: String,
    pub path: PathBuf,
    pub line: usize,
    pub usage: Usage,
}

/// The way in which a call runs its SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Once,
    Live,
}

/// Returns the source files below a directory. It follows symbolic links, but visits each directory once.
pub fn source_paths(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut paths, mut visited) = (Vec::new(), Vec::new());
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        let real = directory.canonicalize()?;
        if visited.contains(&real) {
            continue;
        }
        visited.push(real);
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let (name, path) = (entry.file_name(), entry.path());
            let name = name.to_string_lossy();
            let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
            if name.starts_with('.') || SKIPPED_DIRECTORIES.contains(&&*name) {
                continue;
            } else if path.is_dir() {
                directories.push(path);
            } else if EXTENSIONS.contains(&extension) && path.is_file() {
                paths.push(path.strip_prefix(".").unwrap_or(&path).to_owned());
            }
        }
    }
    paths.sort();
    Ok(paths)
}

/// Returns the SQL of every call whose string is known without running the program.
pub fn scan(sources: &Sources) -> Vec<Found> {
    let files = sources.iter().map(|(path, text)| File {
        path,
        tokens: tokens(&script_of(path, text)),
    });
    let project = Project(files.collect());
    let mut found = Vec::new();
    for (file, text) in project.0.iter().zip(sources.values()) {
        let lines = Vec::from_iter(text.lines());
        let has_comment = |index: usize| lines.get(index).is_some_and(|own| own.contains(IGNORE));
        for (index, token) in file.tokens.iter().enumerate() {
            let Some((argument, usage)) = sql_argument(&file.tokens[index..]) else {
                continue;
            };
            if (token.line.saturating_sub(2)..token.line).any(has_comment) {
                continue;
            }
            let operands = operands(argument).into_iter();
            for operand in operands.flat_map(|operand| file.unref(operand)) {
                let sql = project
                    .value(file, operand, DEPTH_MAX)
                    .filter(|sql| looks_like_sql(sql));
                found.extend(sql.map(|sql| Found {
                    sql,
                    path: file.path.to_owned(),
                    line: operand.line,
                    usage,
                }));
            }
        }
    }
    found
}

/// Returns the JavaScript of a file. In Vue and Svelte, only the line breaks of the markup remain.
fn script_of(path: &Path, text: &str) -> String {
    if !(path.extension()).is_some_and(|extension| extension == "vue" || extension == "svelte") {
        return text.to_owned();
    }
    let mut script = String::new();
    for block in text.split_inclusive("</script>") {
        let tag = block
            .find("<script")
            .and_then(|start| Some(start + block[start..].find('>')?));
        let (markup, code) = block.split_at(tag.unwrap_or(block.len()));
        script.extend(markup.matches('\n'));
        script.push_str(code.trim_end_matches("</script>"));
    }
    script
}

/// Other libraries have a `query` method too. Their arguments rarely start with a word and a space.
fn looks_like_sql(text: &str) -> bool {
    let text = text.trim_start();
    let rest = text.trim_start_matches(|next: char| next.is_ascii_alphabetic());
    let has_word = rest.len() < text.len() && rest.starts_with(char::is_whitespace);
    has_word || text.starts_with("--") || text.starts_with("/*")
}

fn is_symbol(token: &Token, symbol: char) -> bool {
    token.kind == Kind::Symbol(symbol)
}

fn is_word(token: &Token, word: &str) -> bool {
    matches!(&token.kind, Kind::Word(own) if own == word)
}

/// Returns the SQL argument, if the tokens start with a call that has one.
fn sql_argument(tokens: &[Token]) -> Option<(&[Token], Usage)> {
    let (name, mut rest) = tokens.split_first()?;
    let (_, index, usage) = CALLS.iter().find(|(own, ..)| is_word(name, own))?;
    if is_symbol(rest.first()?, '<') {
        rest = &rest[rest.iter().position(|token| is_symbol(token, '('))?..];
    }
    let (_, list) = rest
        .split_first()
        .filter(|(open, _)| is_symbol(open, '('))?;
    Some((*split(list, &[',']).get(*index)?, *usage))
}

/// Splits tokens at the separators outside brackets, up to the first bracket that they close without having opened it.
fn split<'a>(tokens: &'a [Token], separators: &[char]) -> Vec<&'a [Token]> {
    let (mut items, mut start, mut depth) = (Vec::new(), 0, 0);
    let mut end = tokens.len();
    for (index, token) in tokens.iter().enumerate() {
        match token.kind {
            Kind::Symbol('(' | '[' | '{') => depth += 1,
            Kind::Symbol(')' | ']' | '}') if depth == 0 => {
                end = index;
                break;
            }
            Kind::Symbol(')' | ']' | '}') => depth -= 1,
            Kind::Symbol(symbol) if depth == 0 && separators.contains(&symbol) => {
                items.push(&tokens[start..index]);
                start = index + 1;
            }
            _ => {}
        }
    }
    items.push(&tokens[start..end]);
    items
}

/// Returns the single tokens that can be the SQL of an argument: the branches of `? :`, or the statements of a transaction.
fn operands(argument: &[Token]) -> Vec<&Token> {
    if let [open, list @ ..] = argument
        && is_symbol(open, '[')
    {
        let statements = split(list, &[',']).into_iter();
        return statements.map(sql_of).flat_map(branches).collect();
    }
    branches(argument)
}

/// Returns the SQL of a transaction's statement, which can be a pair with its parameters.
fn sql_of(statement: &[Token]) -> &[Token] {
    match statement {
        [open, pair @ ..] if is_symbol(open, '[') => split(pair, &[','])[0],
        other => other,
    }
}

fn branches(expression: &[Token]) -> Vec<&Token> {
    if let [only] = expression {
        return vec![only];
    }
    if let Some(inner) = unwrapped(expression) {
        return branches(inner);
    }
    // The first part is the condition, or else the whole expression.
    let parts = split(expression, &['?', ':']).into_iter().skip(1);
    parts.flat_map(branches).collect()
}

/// Returns the expression inside parentheses, a getter or a ref.
fn unwrapped(expression: &[Token]) -> Option<&[Token]> {
    let starts_with = |symbols: &str| {
        let mut tokens = expression.iter();
        symbols
            .chars()
            .all(|symbol| tokens.next().is_some_and(|token| is_symbol(token, symbol)))
    };
    if starts_with("()=>{") {
        let (first, rest) = expression[5..].split_first()?;
        is_word(first, "return").then(|| split(rest, &[';'])[0])
    } else if starts_with("()=>") {
        Some(&expression[4..])
    } else if starts_with("(") {
        let rest = &expression[1..];
        let is_closed_last = split(rest, &[])[0].len() + 1 == rest.len();
        is_closed_last.then(|| split(rest, &[','])[0])
    } else {
        ref_argument(expression).map(|_| &expression[1..])
    }
}

/// Returns the argument, if the tokens start with a call that creates a ref.
fn ref_argument(tokens: &[Token]) -> Option<&[Token]> {
    let [name, open, rest @ ..] = tokens else {
        return None;
    };
    let is_ref = is_symbol(open, '(') && REFS.iter().any(|own| is_word(name, own));
    is_ref.then(|| split(rest, &[','])[0])
}

/// Returns whether the tokens end with `const`, or with `const` and declarators such as `A = 'a',`.
fn ends_with_const(mut tokens: &[Token]) -> bool {
    while let [earlier @ .., _, equals, _, comma] = tokens
        && is_symbol(equals, '=')
        && is_symbol(comma, ',')
    {
        tokens = earlier;
    }
    tokens.last().is_some_and(|last| is_word(last, "const"))
}

struct File<'a> {
    path: &'a Path,
    tokens: Vec<Token>,
}

impl File<'_> {
    /// Returns the tokens after `const name =`, from the last declaration up to `line`, or else from the first.
    fn initializer(&self, name: &str, line: usize) -> Option<&[Token]> {
        let declarations = self
            .tokens
            .windows(2)
            .enumerate()
            .filter(|(index, window)| {
                is_word(&window[0], name)
                    && is_symbol(&window[1], '=')
                    && ends_with_const(&self.tokens[..*index])
            });
        let starts = Vec::from_iter(declarations.map(|(index, _)| index + 2));
        let earlier = starts
            .iter()
            .rfind(|start| self.tokens[**start - 1].line <= line);
        Some(&self.tokens[*earlier.or(starts.first())?..])
    }

    /// Returns the possible values of the ref that `operand` names, or else the operand.
    fn unref<'a>(&'a self, operand: &'a Token) -> Vec<&'a Token> {
        if let Kind::Word(name) = &operand.kind
            && let Some(argument) = self.initializer(name, operand.line).and_then(ref_argument)
        {
            return branches(argument);
        }
        vec![operand]
    }

    /// Returns the initial value of the constant `name`, if that is a single token.
    fn constant(&self, name: &str, line: usize) -> Option<&Token> {
        let (value, rest) = self.initializer(name, line)?.split_first()?;
        let is_continued = |next: &Token| matches!(next.kind, Kind::Symbol(own) if !matches!(own, ';' | ',' | '}'));
        (!rest.first().is_some_and(is_continued)).then_some(value)
    }

    /// Returns the module from which the file imports `name`, and the name there.
    fn import(&self, name: &str) -> Option<(&str, &str)> {
        let starts = (0..self.tokens.len()).filter(|index| is_word(&self.tokens[*index], "import"));
        starts.into_iter().find_map(|start| {
            let rest = &self.tokens[start..];
            let end = rest
                .iter()
                .position(|token| matches!(token.kind, Kind::String(_)))?;
            let open = rest[..end].iter().position(|token| is_symbol(token, '{'))?;
            let specifiers = split(&rest[open + 1..end], &[',']);
            let own = specifiers
                .into_iter()
                .find(|own| own.last().is_some_and(|local| is_word(local, name)))?;
            match (&rest[end].kind, &own[0].kind) {
                (Kind::String(parts), Kind::Word(original))
                    if let [Part::Text(module)] = &parts[..] =>
                {
                    Some((module.as_str(), original.as_str()))
                }
                _ => None,
            }
        })
    }

    /// Returns whether an import can mean this file. Only the last name counts, so that path aliases need no configuration.
    fn is_module(&self, module: &str) -> bool {
        let stem = self.path.file_stem();
        let directory = self.path.parent().and_then(Path::file_name);
        let name = stem.filter(|stem| *stem != "index").or(directory);
        [stem, name].contains(&Path::new(module).file_stem())
            || stem == Path::new(module).file_name()
    }
}

struct Project<'a>(Vec<File<'a>>);

impl Project<'_> {
    /// Evaluates a literal or the name of a constant.
    fn value(&self, file: &File<'_>, token: &Token, depth: usize) -> Option<String> {
        let depth = depth.checked_sub(1)?;
        match &token.kind {
            Kind::Symbol(_) => None,
            Kind::String(parts) => (parts.iter())
                .map(|part| match part {
                    Part::Text(text) => Some(text.clone()),
                    Part::Substitution(inner) if let [only] = &inner[..] => {
                        self.value(file, only, depth)
                    }
                    Part::Substitution(_) => None,
                })
                .collect(),
            Kind::Word(word) if word.starts_with(|first: char| first.is_ascii_digit()) => {
                let number: u64 = word.replace('_', "").parse().ok()?;
                Some(number.to_string())
            }
            Kind::Word(name) => match file.import(name) {
                None => self.value(file, file.constant(name, token.line)?, depth),
                Some((module, original)) => {
                    let mut candidates =
                        Vec::from_iter(self.0.iter().filter(|own| own.is_module(module)));
                    candidates.sort_by_key(|own| own.path.parent() != file.path.parent());
                    (candidates.into_iter())
                        .find_map(|own| self.value(own, own.constant(original, 0)?, depth))
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)], expected: &[&str]) {
        let sources = files
            .iter()
            .map(|(path, text)| (path.into(), (*text).to_owned()));
        let found = scan(&sources.collect());
        let found = Vec::from_iter(found.iter().map(|own| format!("{}: {}", own.line, own.sql)));
        assert_eq!(found, expected);
    }

    #[test]
    fn literals_are_found_in_every_kind_of_call() {
        let source = "db.query('SELECT \\'a\\', \\u00e9', [1]);\r\n\
            useLiveQuery<{ a: Array<1> }>(room?.id ? `SELECT\r\n2` : null);\n\
            liveStore(use(a, b), \"SELECT 3\");\n\
            db.transaction([['SELECT 4', ['no sql']], 'SELECT 5']);\n\
            db.transaction(async (tx) => tx.queryOne('SELECT 6'));";
        let expected = [
            "1: SELECT 'a', é",
            "2: SELECT\n2",
            "4: SELECT 3",
            "5: SELECT 4",
            "5: SELECT 5",
            "6: SELECT 6",
        ];
        check(&[("a.ts", source)], &expected);
    }

    #[test]
    fn constants_are_resolved_across_files() {
        let source = "import { RECENT as LAST, other } from '@/lib/sql.js'\n\
            function a() { const sql = 'SELECT 1'; db.query(sql) }\n\
            function b() { const sql = `${LAST} OFFSET 2`; db.query(sql) }";
        let shared = "const SIZE = 1_000\nexport const RECENT = `SELECT 2 LIMIT ${SIZE}` as const;";
        check(
            &[
                ("a.ts", source),
                ("lib/sql.ts", shared),
                ("b.ts", "const RECENT = 'SELECT 0'"),
            ],
            &["2: SELECT 1", "3: SELECT 2 LIMIT 1000 OFFSET 2"],
        );
    }

    #[test]
    fn getters_refs_and_parentheses_are_unwrapped() {
        let source = "const IN_ROOM = 'SELECT 1';\n\
            useLiveQuery(() => (room ? IN_ROOM : null), () => [room]);\n\
            useLiveQuery(() => 'SELECT 2');\n\
            useLiveQuery(ref('SELECT 3'));\n\
            useLiveQuery(computed(() => (a || b) ? ('SELECT 4') : null,));\n\
            useLiveQuery(() => { return 'SELECT 5'; });\n\
            const sql = computed(() => (room ? 'SELECT 6' : null))\n\
            useLiveQuery(sql);\n\
            useLiveQuery(() => ('SELECT 7') + rest); useLiveQuery(other('SELECT 8'));";
        let expected = [
            "2: SELECT 1",
            "3: SELECT 2",
            "4: SELECT 3",
            "5: SELECT 4",
            "6: SELECT 5",
            "7: SELECT 6",
        ];
        check(&[("a.ts", source)], &expected);
    }

    #[test]
    fn every_declarator_of_a_const_is_a_constant() {
        let source = "const A = 'SELECT 1', B = 'SELECT 2', C = 'SELECT 3';\n\
            let d = 'SELECT 4', e = 'SELECT 5';\n\
            db.query(A); db.query(B); db.query(C); db.query(e);";
        let expected = ["3: SELECT 1", "3: SELECT 2", "3: SELECT 3"];
        check(&[("a.ts", source)], &expected);
    }

    #[test]
    fn computed_strings_and_other_libraries_are_left_out() {
        let source = "const a = 'SELECT 1 ' + b, c = c; const d = d;\n\
            db.query(a); db.query(d); db.query(`SELECT ${x}`); db.query('SELECT ' + x); page.query('#id');\n\
            // db.query('SELECT 2')\n\
            /* db.query('SELECT 3') */\n\
            // kalam-ignore\n\
            other.query('SELECT 4');";
        check(&[("a.ts", source)], &[]);
    }

    #[test]
    fn patterns_and_markup_do_not_hide_later_calls() {
        let jsx =
            "const a = /[/`']/.test(b) / 2;\n<p a={1} />; <p>Don't</p>;\ndb.query('SELECT 1')";
        let vue = "<p>`</p>\n<script setup lang=\"ts\">\nuseLiveQuery('SELECT 2')\n</script>\n<p>query('SELECT 3')</p>";
        check(
            &[("a.tsx", jsx), ("b.vue", vue)],
            &["3: SELECT 1", "3: SELECT 2"],
        );
    }
}
