//! The settings as options of a command line, from which their names and types are read.

use std::any::TypeId;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, Args, Command};

use super::Config;

/// Returns a command with one option for each setting.
pub(super) fn options() -> Command {
    let command = Command::new("redlockd").no_binary_name(true);
    Config::augment_args(command).mut_args(|option| match option.get_action() {
        // `--audit` means `--audit=true`.
        ArgAction::SetTrue => option
            .action(ArgAction::Set)
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false")
            .hide_default_value(true),
        _ => option,
    })
}

/// Returns whether a setting is true or false.
pub(super) fn is_flag(name: &str) -> bool {
    static FLAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let declared = Config::augment_args(Command::new("redlockd"));
        let flags = declared
            .get_arguments()
            .filter(|option| matches!(option.get_action(), ArgAction::SetTrue));
        flags.map(|flag| flag.get_id().to_string()).collect()
    });
    FLAGS.iter().any(|flag| flag == name)
}

pub(super) fn is_list(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::Append)
}

pub(super) fn is_number(option: &Arg) -> bool {
    let parsed = option.get_value_parser().type_id();
    [
        TypeId::of::<usize>(),
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
    ]
    .iter()
    .any(|number| parsed == *number)
}

pub(super) fn variable_of(option: &Arg) -> String {
    format!("REDLOCKD_{}", option.get_id().as_str().to_uppercase())
}
