//! The interactive prompt. Reedline provides editing, highlighting and completion, and [`Shell`] runs each complete
//! input.

mod complete;
mod highlight;
mod history;
mod keywords;
mod schema_cache;

use std::borrow::Cow;
use std::io::IsTerminal as _;

use nu_ansi_term::{Color, Style as Ansi};
use reedline::{
    ColumnarMenu, DefaultHinter, EditCommand, Emacs, InputMode, KeyCode, KeyModifiers,
    MenuBuilder as _, Prompt, PromptEditMode, PromptHistorySearch, PromptHistorySearchStatus,
    Reedline, ReedlineEvent, ReedlineMenu, Signal, ValidationResult, Validator,
    default_emacs_keybindings,
};

use crate::error::Error;
use crate::format_error::Origin;
use crate::output::ColorMode;
use crate::script_parser;
use crate::shell::{Flow, ScriptInput, Shell};

const MENU: &str = "completion";

/// Reads and runs input until `\q` or Ctrl-D.
///
/// # Errors
///
/// Fails only on terminal errors. A failed statement is printed, and the prompt reappears.
pub async fn run(shell: &mut Shell) -> Result<(), Error> {
    shell.print_message(&format!(
        "kalam {}, connected to {} as {}. Type \\? for help, \\q to quit.",
        env!("CARGO_PKG_VERSION"),
        shell.target.current_url(&shell.client),
        shell.target.identity.user().unwrap_or("a token user"),
    ));
    let schema = schema_cache::SchemaCache::default();
    let mut editor = editor(shell, &schema)?;
    schema.load(&shell.client);
    loop {
        let prompt = PromptText::for_shell(shell);
        if let Some(text) = shell.unfinished.take() {
            editor.run_edit_commands(&[EditCommand::InsertString(text + "\n")]);
        }
        // Reading a line blocks this thread, while the runtime's worker thread keeps running.
        let signal = tokio::task::block_in_place(|| editor.read_line(&prompt));
        // Save the history immediately, in case the process is killed. A full disk must not end the session.
        let _ = editor.sync_history();
        match signal.map_err(Error::Terminal)? {
            Signal::Success(text) => {
                match run_text(shell, bare_word_command(&text).unwrap_or(&text)).await? {
                    Flow::Quit => return Ok(()),
                    Flow::Continue if changes_schema(&text) => schema.load(&shell.client),
                    Flow::Continue => {}
                }
            }
            Signal::CtrlD => return Ok(()),
            // Ctrl-C discards the current input.
            _ => {}
        }
    }
}

/// Maps the bare words `exit`, `quit` and `help` to their meta-commands, as other shells do.
fn bare_word_command(text: &str) -> Option<&'static str> {
    match text
        .trim()
        .trim_end_matches(';')
        .to_ascii_lowercase()
        .as_str()
    {
        "exit" | "quit" => Some("\\q"),
        "help" => Some("\\?"),
        _ => None,
    }
}

async fn run_text(shell: &mut Shell, text: &str) -> Result<Flow, Error> {
    shell.interrupts.clear();
    match shell.run(ScriptInput { text, file: None }).await {
        Ok(flow) => Ok(flow),
        Err(Error::Reported | Error::ConnectionLost) => Ok(Flow::Continue),
        Err(Error::Interrupted) => {
            shell.print_message("cancelled");
            Ok(Flow::Continue)
        }
        Err(error @ Error::Terminal(_)) => Err(error),
        Err(error) => {
            shell.report(&error, None, Origin::NONE);
            Ok(Flow::Continue)
        }
    }
}

fn changes_schema(text: &str) -> bool {
    let words = ["CREATE", "ALTER", "DROP", "USE", "\\c", "\\i"];
    let upper = text.to_ascii_uppercase();
    words
        .iter()
        .any(|word| upper.contains(&word.to_ascii_uppercase()))
}

fn editor(shell: &Shell, schema: &schema_cache::SchemaCache) -> Result<Reedline, Error> {
    // Completion needs the text after the cursor too: `SELECT | FROM t` suggests the columns of `t`.
    let menu = ColumnarMenu::default()
        .with_name(MENU)
        .with_input_mode(InputMode::FullBuffer);
    let mut keys = default_emacs_keybindings();
    keys.add_binding(
        KeyModifiers::NONE,
        KeyCode::Tab,
        ReedlineEvent::UntilFound(vec![
            ReedlineEvent::Menu(MENU.to_owned()),
            ReedlineEvent::MenuNext,
        ]),
    );
    keys.add_binding(
        KeyModifiers::SHIFT,
        KeyCode::BackTab,
        ReedlineEvent::MenuPrevious,
    );
    let colored = shell.colors == ColorMode::Colored && std::io::stdout().is_terminal();
    let mut editor = Reedline::create()
        .with_validator(Box::new(InputValidator))
        .with_completer(Box::new(complete::SqlCompleter::new(schema.clone())))
        .with_quick_completions(true)
        .with_menu(ReedlineMenu::EngineCompleter(Box::new(menu)))
        .with_edit_mode(Box::new(Emacs::new(keys)))
        .with_ansi_colors(colored)
        .use_bracketed_paste(true);
    if colored {
        let hint = Ansi::new().fg(Color::DarkGray);
        editor = editor
            .with_highlighter(Box::new(highlight::SqlHighlighter))
            .with_hinter(Box::new(DefaultHinter::default().with_style(hint)));
    }
    if let Some(history) = history::open(&shell.directories)? {
        editor = editor.with_history(history);
    }
    Ok(editor)
}

/// Tells the line editor whether Enter submits the input or starts a new line.
struct InputValidator;

impl Validator for InputValidator {
    fn validate(&self, line: &str) -> ValidationResult {
        if script_parser::is_complete(line) || bare_word_command(line).is_some() {
            ValidationResult::Complete
        } else {
            ValidationResult::Incomplete
        }
    }
}

/// The prompt text, such as `root@127.0.0.1:8080/chat> `, or `root@127.0.0.1:8080/chat*> ` in a transaction.
struct PromptText(String);

impl PromptText {
    fn for_shell(shell: &Shell) -> Self {
        let url = shell.target.current_url(&shell.client);
        let host = url.split_once("://").map_or(url, |(_, rest)| rest);
        let user = shell.target.identity.user().unwrap_or("token");
        let namespace = shell
            .namespace
            .as_ref()
            .map(|name| format!("/{name}"))
            .unwrap_or_default();
        let transaction = shell.transaction.marker();
        Self(format!("{user}@{host}{namespace}{transaction}"))
    }
}

impl Prompt for PromptText {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0)
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_indicator(&self, _: PromptEditMode) -> Cow<'_, str> {
        Cow::Borrowed("> ")
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        Cow::Borrowed("… ")
    }

    fn render_prompt_history_search_indicator(&self, search: PromptHistorySearch) -> Cow<'_, str> {
        let found = match search.status {
            PromptHistorySearchStatus::Passing => "",
            PromptHistorySearchStatus::Failing => "no match for ",
        };
        Cow::Owned(format!(" (history: {found}{}) ", search.term))
    }
}
