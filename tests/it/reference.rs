//! Writes the reference documentation, the man pages and the completions, from the code that
//! defines them.
//!
//! The test fails if a file differs. `UPDATE_REFERENCE=1 cargo test reference` writes them again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;

use clap::{Arg, ArgAction, Command};
use clap_complete::Shell;
use redlockd::commands::cli;
use regex::Regex;
use serde_json::Value;
use utoipa::openapi::{RefOr, Schema};

/// A page keeps what is written above this line.
const MARK: &str = "<!-- The rest of this page is generated from the code. -->\n";

#[test]
fn the_reference_agrees_with_the_code() {
    let mut files = BTreeMap::from([
        ("docs/reference/command-line.md".to_owned(), command_line()),
        ("docs/reference/http-api.md".to_owned(), http_api()),
        ("docs/reference/metrics.md".to_owned(), metrics()),
        ("docs/reference/settings.md".to_owned(), settings()),
    ]);
    for (shell, name) in [
        (Shell::Bash, "redlockd.bash"),
        (Shell::Fish, "redlockd.fish"),
        (Shell::Zsh, "_redlockd"),
    ] {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut cli::definition(), "redlockd", &mut script);
        let script = String::from_utf8(script).unwrap();
        files.insert(format!("packaging/completions/{name}"), script);
    }
    for (name, command) in commands() {
        let mut page = Vec::new();
        clap_mangen::Man::new(command).render(&mut page).unwrap();
        let page = String::from_utf8(page).unwrap();
        files.insert(format!("packaging/man/{}.1", name.replace(' ', "-")), page);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut outdated = Vec::new();
    for (path, generated) in files {
        let file = root.join(&path);
        let old = std::fs::read_to_string(&file).unwrap_or_default();
        let intro = old.split_once(MARK).map_or("", |(intro, _)| intro);
        let mark = if path.ends_with(".md") { MARK } else { "" };
        let new = format!("{intro}{mark}{generated}");
        if new != old {
            if std::env::var_os("UPDATE_REFERENCE").is_some() {
                std::fs::write(&file, new).unwrap();
            }
            outdated.push(path);
        }
    }
    assert!(
        outdated.is_empty(),
        "run `UPDATE_REFERENCE=1 cargo test reference` and commit {outdated:#?}"
    );
}

/// Returns the program and its commands, each with its full name.
fn commands() -> Vec<(String, Command)> {
    fn add(name: &str, command: &Command, all: &mut Vec<(String, Command)>) {
        let own = command.clone().name(name.replace(' ', "-")).bin_name(name);
        all.push((name.to_owned(), own));
        for inner in command.get_subcommands().filter(|c| c.get_name() != "help") {
            add(&format!("{name} {}", inner.get_name()), inner, all);
        }
    }
    let mut all = Vec::new();
    add("redlockd", &cli::definition(), &mut all);
    all
}

fn command_line() -> String {
    let mut page = String::new();
    let all = commands();
    let serve = all.iter().find(|(name, _)| name == "redlockd serve");
    let settings: Vec<_> = serve.unwrap().1.get_arguments().map(Arg::get_id).collect();
    let mut gateway_options = BTreeSet::new();
    for (name, command) in all.iter().skip(1) {
        if command.has_subcommands() {
            continue;
        }
        let takes_settings = command
            .get_arguments()
            .any(|option| option.get_id() == "max_ttl");
        let mut shown = command.clone().term_width(100).mut_args(|option| {
            let is_setting = takes_settings && settings.contains(&option.get_id());
            let is_hidden = is_setting || option.is_hide_set() || option.get_id() == "help";
            option.hide(is_hidden)
        });
        let help = shown.render_long_help().to_string();
        let mut help: Vec<&str> = help.lines().map(str::trim_end).collect();
        let shared = take_section(&mut help, "Gateway options:");
        let help = help.join("\n");
        write!(page, "\n## {name}\n\n```text\n{}\n```\n", help.trim()).unwrap();
        if let Some(shared) = shared {
            gateway_options.insert(shared);
            page += "\nAlso takes the [gateway options](#gateway-options).\n";
        }
        if takes_settings {
            page += "\nAlso takes the [settings](settings.md) as options.\n";
        }
    }
    assert_eq!(
        gateway_options.len(),
        1,
        "the commands must share one set of gateway options"
    );
    let shared = gateway_options.first().unwrap();
    write!(page, "\n## Gateway options\n\n```text\n{shared}\n```\n").unwrap();
    page
}

/// Removes a heading and its indented lines from a help text. Returns those lines.
fn take_section(help: &mut Vec<&str>, heading: &str) -> Option<String> {
    let start = help.iter().position(|line| *line == heading)?;
    let length = help[start + 1..]
        .iter()
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        .count();
    let section: Vec<&str> = help.drain(start..=start + length).skip(1).collect();
    Some(section.join("\n").trim_end().to_owned())
}

fn settings() -> String {
    let serve = commands()
        .into_iter()
        .find(|(name, _)| name == "redlockd serve");
    let mut groups: Vec<(String, String)> = Vec::new();
    for option in serve.unwrap().1.get_arguments() {
        let Some(heading) = option.get_help_heading() else {
            continue;
        };
        let defaults = option
            .get_default_values()
            .iter()
            .map(|value| value.to_string_lossy());
        let default = match defaults.collect::<Vec<_>>().concat() {
            text if !text.is_empty() => format!("`{text}`"),
            _ if matches!(option.get_action(), ArgAction::SetTrue) => "`false`".to_owned(),
            _ => "none".to_owned(),
        };
        let help = option.get_help().unwrap().to_string();
        // `[default: …]` is for the command line.
        let (meaning, computed) = help.split_once(" [default: ").unwrap_or((&help, ""));
        let default = if computed.is_empty() {
            default
        } else {
            computed.trim_end_matches(']').to_owned()
        };
        let row = format!(
            "| `{}` | {default} | {} |\n",
            option.get_id(),
            meaning.replace('|', "\\|")
        );
        match groups.iter_mut().find(|(name, _)| name == heading) {
            Some((_, rows)) => *rows += &row,
            None => groups.push((heading.to_owned(), row)),
        }
    }
    let section = |(heading, rows)| {
        format!("\n## {heading}\n\n| Setting | Default | Meaning |\n|---|---|---|\n{rows}")
    };
    groups.into_iter().map(section).collect()
}

fn metrics() -> String {
    let source = include_str!("../../src/ops/metrics/mod.rs");
    let declaration =
        Regex::new(r#"(?s)/// ([^\n]+)\n    \w+: \w+ = (\w+)\("(\w+)"(?:, &\[([^\]]*)\])?"#)
            .unwrap();
    let mut page = "\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n".to_owned();
    for found in declaration.captures_iter(source) {
        let kinds = ["counter", "gauge", "histogram"];
        let kind = kinds
            .into_iter()
            .find(|kind| found[2].contains(kind))
            .unwrap();
        let labels = found
            .get(4)
            .map_or("", |labels| labels.as_str())
            .replace('"', "`");
        writeln!(
            page,
            "| `{}` | {kind} | {labels} | {} |",
            &found[3], &found[1]
        )
        .unwrap();
    }
    page
}

/// Returns the fields of a schema in the order of the code, which `Value` does not keep.
fn in_order(schema: &str) -> Vec<String> {
    let components = redlockd::http::openapi().components.unwrap();
    match components.schemas.get(schema) {
        Some(RefOr::T(Schema::Object(object))) => object.properties.keys().cloned().collect(),
        _ => Vec::new(),
    }
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let is_dropped = |c: char| !c.is_alphanumeric() && !matches!(c, ' ' | '-' | '_');
    heading
        .to_lowercase()
        .replace(is_dropped, "")
        .replace(' ', "-")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn cell(value: &Value) -> String {
    text(value).replace('|', "\\|").replace('\n', " ")
}

fn link_to(heading: &str) -> String {
    format!("[{heading}](#{})", anchor(heading))
}

/// Returns the name of the schema that `schema` refers to.
fn referenced(schema: &Value) -> Option<&str> {
    text(&schema["$ref"]).strip_prefix("#/components/schemas/")
}

fn http_api() -> String {
    let api: Value = serde_json::from_str(include_str!("../../openapi/openapi.json")).unwrap();
    let schemas = &api["components"]["schemas"];
    // Operations on one key come first, so that they define the options that the others share.
    let mut paths: Vec<_> = api["paths"].as_object().unwrap().iter().collect();
    paths.sort_by_key(|(path, _)| !path.contains('{'));
    let mut routes = "\n| Route | Purpose | Response |\n|---|---|---|\n".to_owned();
    let mut sections = String::new();
    let mut defined_by = BTreeMap::new();
    let mut bodies = Vec::new();
    for tag in api["tags"].as_array().unwrap() {
        let name = text(&tag["name"]);
        write!(sections, "\n## {name}\n\n{}\n", text(&tag["description"])).unwrap();
        // These routes have no options, so one table describes them all.
        let is_one_table = name == "operations";
        if is_one_table {
            sections += "\n| Route | Meaning |\n|---|---|\n";
        }
        for &(path, methods) in &paths {
            for method in ["post", "put", "delete", "get"] {
                let operation = &methods[method];
                if operation["tags"][0] != tag["name"] {
                    continue;
                }
                let route = format!("`{} {path}`", method.to_uppercase());
                let summary = text(&operation["summary"]);
                let target = anchor(if is_one_table { name } else { summary });
                let body = match operation["responses"]["200"]["content"].get("application/json") {
                    Some(json) => type_of(&json["schema"], schemas, &mut bodies),
                    None => "plain text".to_owned(),
                };
                writeln!(routes, "| {route} | [{summary}](#{target}) | {body} |").unwrap();
                let description = &operation["description"];
                if is_one_table {
                    writeln!(sections, "| {route} | {} |", cell(description)).unwrap();
                } else {
                    write!(sections, "\n### {summary}\n\n{route} returns {body}.\n").unwrap();
                    write!(sections, "\n{}\n", text(description)).unwrap();
                    sections += &option_table(operation, schemas, &mut defined_by);
                    sections += &status_table(operation);
                }
            }
        }
    }
    bodies.push("Problem".to_owned());
    format!("{routes}{sections}{}", response_fields(bodies, schemas))
}

/// Returns the options of an operation. `defined_by` maps the row of an option to the summary of
/// the first operation that has it, to which later operations link.
fn option_table(
    operation: &Value,
    schemas: &Value,
    defined_by: &mut BTreeMap<String, String>,
) -> String {
    let mut rows = String::new();
    let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut add_row = |name: &str, place: &str, option: &Value| {
        let label = format!("`{name}`{place}");
        let row = format!("| {label} | {} |\n", cell(&option["description"]));
        if let Some(first) = defined_by.get(&row) {
            shared.entry(first.clone()).or_default().push(label);
        } else {
            rows.push_str(&row);
            defined_by.insert(row, text(&operation["summary"]).to_owned());
        }
    };
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    for option in parameters.filter(|option| option["in"] != "path") {
        let is_header = option["in"] == "header";
        let place = if is_header { " (header)" } else { "" };
        add_row(text(&option["name"]), place, option);
    }
    let body = &operation["requestBody"]["content"]["application/json"]["schema"];
    if let Some(schema) = referenced(body) {
        for name in in_order(schema) {
            add_row(&name, "", &schemas[schema]["properties"][&name]);
        }
    }
    for (first, labels) in shared {
        let labels = labels.join(", ");
        writeln!(rows, "| {labels} | As in {}. |", link_to(&first)).unwrap();
    }
    if rows.is_empty() {
        return rows;
    }
    format!("\n| Option | Meaning |\n|---|---|\n{rows}")
}

fn status_table(operation: &Value) -> String {
    let mut table = "\n| Status | Meaning |\n|---|---|\n".to_owned();
    for (status, response) in operation["responses"].as_object().unwrap() {
        // Other errors are the same for all operations. The errors page has them.
        if ["200", "409", "410", "423"].contains(&status.as_str()) {
            writeln!(table, "| {status} | {} |", cell(&response["description"])).unwrap();
        }
    }
    table
}

/// Returns a table of fields for each of these schemas, and for each object that they contain.
fn response_fields(mut objects: Vec<String>, schemas: &Value) -> String {
    let mut page = "\n## Response fields\n\nAn optional field can be absent or null.\n".to_owned();
    let mut defined_by = BTreeMap::new();
    let mut done = 0;
    while let Some(name) = objects.get(done).cloned() {
        done += 1;
        let schema = &schemas[&name];
        write!(page, "\n### {name}\n").unwrap();
        if let Some(description) = schema["description"].as_str() {
            write!(page, "\n{description}\n").unwrap();
        }
        page += "\n| Field | Type | Meaning |\n|---|---|---|\n";
        let fields = in_order(&name);
        assert!(!fields.is_empty(), "{name} must be a plain object");
        let mut rows = Vec::new();
        for field in fields {
            let property = &schema["properties"][&field];
            // An object that can be null is a choice between the two.
            let mut choices = property["oneOf"].as_array().into_iter().flatten();
            let object = choices.find(|choice| choice["type"] != "null");
            let property = object.unwrap_or(property);
            let mut kind = type_of(property, schemas, &mut objects);
            let mut required = schema["required"].as_array().into_iter().flatten();
            if !required.any(|other| text(other) == field) {
                kind += ", optional";
            }
            let meaning = cell(&property["description"]);
            assert!(!meaning.is_empty(), "{name}.{field} needs a doc comment");
            let row = format!("| `{field}` | {kind} | {meaning} |\n");
            let first = defined_by.entry(row.clone()).or_insert(name.clone());
            rows.push((first.clone(), format!("`{field}`"), row));
        }
        // Adjacent fields that an earlier object has defined become one link.
        for run in rows.chunk_by(|(one, ..), (next, ..)| one == next && *one != name) {
            if let [(_, _, row)] = run {
                page += row;
            } else {
                let labels: Vec<_> = run.iter().map(|(_, label, _)| label.as_str()).collect();
                let (labels, first) = (labels.join(", "), link_to(&run[0].0));
                writeln!(page, "| {labels} | | As in {first}. |").unwrap();
            }
        }
    }
    page
}

/// Returns the type of a value. A named object becomes a link, and is added to `objects`.
fn type_of(schema: &Value, schemas: &Value, objects: &mut Vec<String>) -> String {
    if let Some(name) = referenced(schema) {
        if schemas[name]["properties"].is_null() {
            return type_of(&schemas[name], schemas, objects);
        }
        if !objects.iter().any(|known| known == name) {
            objects.push(name.to_owned());
        }
        return link_to(name);
    }
    // A type that can be null is a list, with `null` last.
    match text(schema["type"].get(0).unwrap_or(&schema["type"])) {
        "array" => format!("array of {}", type_of(&schema["items"], schemas, objects)),
        other => other.to_owned(),
    }
}
