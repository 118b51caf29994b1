//! Replays the terminal sessions in the documentation and checks their output.
//!
//! A `console` block is the first terminal, and a `console second` block is another one. Lines with a prompt or a
//! continuation prompt (`… `) are typed. `$ ` starts a shell command, and `^C` presses Ctrl-C. Every other line must
//! appear on the screen, with any time of day.
//!
//! The `bash` blocks of a page form one script.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;

use crate::pseudo_terminal::Terminal;
use crate::test_server::Server;

const PROMPT: &str = "root@127.0.0.1:8080";
const CONTINUED: &str = "… ";
// Large enough that no output is truncated or scrolled away.
const ROWS: u16 = 200;
const COLUMNS: u16 = 160;

/// One terminal of a replayed session.
struct Screen {
    terminal: Terminal,
    /// How many times each line has been expected so far.
    seen: HashMap<String, usize>,
}

impl Screen {
    fn open(server: &Server) -> Self {
        let terminal = Terminal::start(server.kalam());
        terminal.resize(ROWS, COLUMNS);
        let screen = Self {
            terminal,
            seen: HashMap::new(),
        };
        screen.wait_for_prompt();
        screen
    }

    /// Waits until the last non-empty line is a prompt.
    fn wait_for_prompt(&self) {
        self.terminal.wait("a prompt", |contents| {
            let last = contents.trim_end().lines().last().unwrap_or_default();
            let last = last.trim_end();
            last == CONTINUED.trim_end() || (last.starts_with("root@") && last.ends_with('>'))
        });
    }

    fn type_line(&mut self, text: &str) {
        self.wait_for_prompt();
        self.terminal.send(text);
        let typed = text.trim_end().to_owned();
        self.terminal.wait_for(&typed);
        self.terminal.send("\r");
    }

    fn expect(&mut self, line: &str) {
        let wanted = without_time(line);
        let times = self.seen.entry(wanted.to_owned()).or_default();
        *times += 1;
        let times = *times;
        self.terminal.wait(line, |contents| {
            let lines = contents.lines().map(without_time);
            lines.filter(|line| *line == wanted).count() >= times
        });
    }
}

/// Strips trailing spaces and a leading time of day, as in `12:00:01.250  insert …`.
fn without_time(line: &str) -> &str {
    let line = line.trim_end();
    let is_time = |text: &str| {
        text.bytes()
            .zip(b"00:00:00.000")
            .all(|(byte, form)| byte.is_ascii_digit() == form.is_ascii_digit())
    };
    match line.split_at_checked("00:00:00.000".len()) {
        Some((time, rest)) if is_time(time) => rest,
        _ => line,
    }
}

/// Runs a shell command with `kalam` on the PATH and returns its output.
fn shell(server: &Server, line: &str) -> String {
    let binary = Path::new(env!("CARGO_BIN_EXE_kalam"));
    let path = std::env::var("PATH").unwrap_or_default();
    let directory = binary.parent().unwrap().display();
    let mut command = Command::new("sh");
    server.set_up(&mut command);
    let output = command
        .args(["-c", &format!("{line} 2>&1")])
        .env("PATH", format!("{directory}:{path}"))
        .current_dir(server.path(""))
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn read(document: &str) -> String {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::fs::read_to_string(top.join(document)).unwrap()
}

/// Replays a page's session and returns the server in its final state.
fn replay_session(document: &str) -> Server {
    let text = read(document);
    let server = Server::start();
    let mut screens: HashMap<bool, Screen> = HashMap::new();
    let mut printed: Vec<String> = Vec::new();
    let (mut blocks, mut block) = (0, None);
    for line in text.lines() {
        match line {
            "```console" | "```console second" if block.is_none() => {
                block = Some(line.ends_with("second"));
                blocks += 1;
                continue;
            }
            "```" => block = None,
            _ => {}
        }
        let Some(second) = block else { continue };
        if let Some(command) = line.strip_prefix("$ ") {
            printed = shell(&server, command).lines().map(str::to_owned).collect();
            printed.reverse();
            continue;
        }
        if let Some(next) = printed.pop() {
            assert_eq!(without_time(&next), without_time(line), "{document}");
            continue;
        }
        let screen = screens
            .entry(second)
            .or_insert_with(|| Screen::open(&server));
        let statement = line
            .strip_prefix(PROMPT)
            .and_then(|rest| rest.split_once("> "));
        match (statement, line.strip_prefix(CONTINUED)) {
            (Some((_, statement)), _) => screen.type_line(statement),
            (None, Some(more)) => screen.type_line(more),
            (None, None) if line == "^C" => screen.terminal.send("\x03"),
            (None, None) => screen.expect(line),
        }
    }
    assert!(blocks > 2, "{document} has {blocks} blocks");
    drop(screens);
    server
}

/// Joins a page's `bash` blocks into a script that uses the test server instead of a project's.
fn script(text: &str, url: &str) -> String {
    text.split("```")
        .filter_map(|block| block.strip_prefix("bash"))
        .collect::<String>()
        .replace("http://127.0.0.1:8080", url)
}

/// Runs a page's shell commands and checks that they print only successful server responses.
fn run_shell_commands(document: &str, server: &Server) {
    let mut command = Command::new("bash");
    server.set_up(&mut command);
    let output = command
        .args(["-euc", &script(&read(document), &server.url)])
        .current_dir(server.path(""))
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{document}: {errors}");
    let responses = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
    let responses: Vec<serde_json::Value> = responses.map(Result::unwrap).collect();
    assert!(responses.len() > 2, "{document}: {responses:?}");
    for response in responses {
        assert_eq!(response["status"], "success", "{document}: {response}");
    }
}

#[test]
fn explore_page_examples_work() {
    let page = "docs/getting-started/explore.md";
    let server = replay_session(page);
    run_shell_commands(page, &server);
}
