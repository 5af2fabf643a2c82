//! The program as a process, on real servers.

mod command_line;
mod guesses;
mod node_commands;
mod nodes_file;
mod quorum;
mod saved_files;
mod show;
mod terminal;
mod unusable_files;
mod waiting;
