//! Tests how `kalam bench` finds `kalam-bench` and passes its arguments on.

use std::path::Path;

use crate::harness::{BENCH_BINARY, Sandbox, shell_binary};

#[test]
fn kalam_bench_is_found_on_the_path_or_reported_as_missing() {
    let sandbox = Sandbox::new();
    let shell = sandbox.path("kalam");
    std::fs::hard_link(shell_binary(), &shell).unwrap();
    let list = |search_path: &Path| {
        let mut command = sandbox.command(&shell);
        command.args(["bench", "list"]).env("PATH", search_path);
        command.output().unwrap()
    };

    let missing = list(&sandbox.path("empty"));
    let errors = String::from_utf8_lossy(&missing.stderr);
    assert_eq!(missing.status.code(), Some(1));
    assert!(errors.contains("`kalam-bench` was not found"), "{errors}");
    assert!(errors.contains("make release"), "{errors}");

    let found = list(Path::new(BENCH_BINARY).parent().unwrap());
    assert!(found.status.success());
    assert_eq!(found.stdout, sandbox.out(&["bench", "list"]).as_bytes());
}

#[test]
fn color_option_before_the_subcommand_is_passed_on() {
    let output = Sandbox::new().run(&["--color", "always", "bench", "run", "W99"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stderr.starts_with(b"\x1b["));
}
