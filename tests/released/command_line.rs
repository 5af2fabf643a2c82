//! Commands, their options, arguments and defaults, as `--help` shows them.

use std::collections::BTreeSet;
use std::path::Path;

use regex::Regex;

use super::assert_nothing_removed;
use crate::support::{Version, run};

/// Prefix of the lines that describe a required word of a command line.
const NEEDS: &str = "needs ";

/// Returns a line for everything that the command and its subcommands accept.
fn accepted(version: Version, command: &str) -> BTreeSet<String> {
    let arguments = command.split(' ').skip(1);
    let mut program = version.redlockd(Path::new("/"));
    let help = run(program.args(arguments).arg("--help")).ok();
    // The names of values may change.
    let help = Regex::new("<[^>]+>").unwrap().replace_all(&help, "<>");
    let mut found = BTreeSet::new();

    let usage = help.split("Usage: ").nth(1).unwrap();
    let usage = words(usage.split("\n\n").next().unwrap());
    let optional = Regex::new(r" \[[^\]]*\]").unwrap();
    let needed = optional.replace_all(&usage, "").into_owned();
    for (place, word) in needed.split(' ').enumerate() {
        found.insert(format!("{NEEDS}{command}, {place}: {word}"));
    }

    // Matches the start of the help entry for an option or an argument.
    let entry = Regex::new(r"(?m)^ {2,6}(?:-\w, )?(--[\w-]+\S*(?: \[?<>\S*)?|\[?<>\S*|\[[A-Z]+\])")
        .unwrap();
    // Defaults of more than one word are explanations, and are not compared.
    let note = Regex::new(r"\[(default|env): [^ \]]+\]").unwrap();
    // An argument that was required may have become optional.
    let argument = Regex::new(r"^(<>\S*|\[[A-Z]+\])$").unwrap();
    let starts: Vec<_> = entry.captures_iter(&help).collect();
    for (index, start) in starts.iter().enumerate() {
        let name = format!("{command} {}", argument.replace(&start[1], "<>"));
        let end = starts.get(index + 1);
        let end = end.map_or(help.len(), |next| next.get(0).unwrap().start());
        let text = words(&help[start.get(0).unwrap().end()..end]);
        for note in note.find_iter(&text) {
            found.insert(format!("{name} {}", note.as_str()));
        }
        found.insert(name);
    }

    let commands = help.split("\nCommands:\n").nth(1).unwrap_or_default();
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        let name = line.split_whitespace().next().unwrap();
        if line.starts_with("  ") && !line.starts_with("   ") && name != "help" {
            found.extend(accepted(version, &format!("{command} {name}")));
        }
    }
    found
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

for_each_release!(no_command_option_or_default_was_removed);
fn no_command_option_or_default_was_removed(release: Version) {
    let [released, present] =
        [release, Version::Current].map(|version| accepted(version, "redlockd"));
    let split = |lines: BTreeSet<String>| -> (BTreeSet<_>, BTreeSet<_>) {
        lines.into_iter().partition(|line| line.starts_with(NEEDS))
    };
    let ((needed, mut released), (mut needs, present)) = (split(released), split(present));
    // Only beside 0.12.0: this default now depends on trust_persistence. settings.rs compares it.
    released.retain(|line| !line.ends_with("--node-timeout <> [default: 100ms]"));
    assert_nothing_removed(&released, &present);
    // The commands that existed must not require additional arguments.
    needs.retain(|line| {
        let (command, _) = line.split_once(',').unwrap();
        needed.contains(&format!("{command}, 0: redlockd"))
    });
    assert_nothing_removed(&needs, &needed);
}
