//! Colours and progress, which only a terminal gets.

use std::path::Path;

use crate::support::{Gateway, LONGEST_TIMEOUTS, RedisServer, Terminal};

/// Runs a shell command in a terminal until it shows `last`. Returns all that it has shown.
fn shown(directory: &Path, server: &str, command: &str, last: &str) -> String {
    let command = format!("export TERM=xterm NO_COLOR= CLICOLOR=1; {command}");
    let mut terminal = Terminal::start(directory, server, &command);
    terminal.until(last);
    terminal.shown()
}

#[test]
fn no_color_and_a_dumb_terminal_turn_colours_off() {
    for (variable, has_colours) in [("", true), ("NO_COLOR=1", false), ("TERM=dumb", false)] {
        for (arguments, last) in [
            ("--listen=127.0.0.1:0 --drain-delay=0s", "listening on"),
            ("--nope", "For more information"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            // The gateway ends with its terminal, unless it inherits an ignored SIGHUP.
            let command = format!("exec env --default-signal=HUP {variable} redlockd {arguments}");
            let text = shown(directory.path(), "", &command, last);
            assert_eq!(text.contains('\x1b'), has_colours, "{command}: {text:?}");
        }
    }
}

#[test]
fn long_commands_show_progress_only_on_a_capable_terminal() {
    let (gateway, server) = (Gateway::start(LONGEST_TIMEOUTS), RedisServer::start());
    let has_progress = |command: &str| {
        let command = format!("{command}; echo ended");
        let text = shown(gateway.directory(), &gateway.url(), &command, "ended");
        text.contains('\x1b') && text.contains(" of 100ms: ")
    };
    let bench = "redlockd bench --connections=1 --duration=100ms";
    for command in [
        format!("redlockd init --wait=100ms --node={}", server.url()),
        format!("redlockd doctor --wait=100ms --node={}", server.url()),
        bench.to_owned(),
    ] {
        assert!(has_progress(&command), "{command}");
        assert!(!has_progress(&format!("{command} 2>&1 | cat")), "{command}");
        assert!(!has_progress(&format!("TERM=dumb {command}")), "{command}");
    }
    assert!(!has_progress(&format!("{bench} --json")));
}
