//! Checks the curl commands that we print or ship, wherever they are.
//!
//! curl sends `Content-Length` only with a body, and Google's load balancer responds with 411 to a
//! POST or PUT without that header. An empty body, `-d ''`, is enough.

use std::path::{Path, PathBuf};

const FOLDERS: [&str; 7] = [
    "clients",
    "docs",
    "examples",
    "helm",
    "openapi",
    "packaging",
    "src",
];

#[test]
fn every_post_and_put_of_curl_has_a_length() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths: Vec<PathBuf> = entries(root).filter(|path| path.is_file()).collect();
    paths.extend(FOLDERS.map(|name| root.join(name)));
    let (mut checked, mut wrong) = (0, Vec::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(entries(&path));
            continue;
        }
        let bytes = std::fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&bytes).replace("\\\n", " ");
        for arguments in text.lines().flat_map(|line| line.split("curl ").skip(1)) {
            checked += 1;
            if lacks_length(arguments) {
                wrong.push(format!("{}: curl {arguments}", path.display()));
            }
        }
    }
    assert!(checked > 50, "only {checked} commands were found");
    assert!(wrong.is_empty(), "add -d '' to:\n{}", wrong.join("\n"));
}

#[test]
fn only_a_post_or_put_without_a_body_lacks_a_length() {
    for arguments in [
        "-X POST URL",
        "-sXPUT URL",
        "--request PUT URL",
        "${token}-X POST URL",
        "-X \"$method\" URL",
        "-X POST URL | cut -d , -f 1",
    ] {
        assert!(lacks_length(arguments), "{arguments}");
    }
    for arguments in [
        "URL",
        "-X DELETE URL",
        "-d ttl=30s URL",
        "-X POST -d '' URL",
        "-X PUT --json {} URL",
    ] {
        assert!(!lacks_length(arguments), "{arguments}");
    }
}

/// Returns whether curl may send a POST or PUT without a body. A method in a variable counts.
fn lacks_length(arguments: &str) -> bool {
    let arguments = arguments.split(" | ").next().unwrap();
    let method = ["-X", "-sX", "--request "]
        .into_iter()
        .find_map(|option| arguments.split_once(option));
    let needs_body = method.is_some_and(|(_, rest)| {
        let method = rest.trim_start_matches([' ', '"', '\'']);
        ["POST", "PUT", "$", "{"]
            .into_iter()
            .any(|start| method.starts_with(start))
    });
    let is_body = |word: &str| ["-d", "--json"].contains(&word) || word.starts_with("--data");
    needs_body && !arguments.split(' ').any(is_body)
}

/// Returns the entries of a folder, except for hidden ones and those that builds create.
fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).filter(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        !name.starts_with('.') && !["node_modules", "target", "__pycache__"].contains(&&*name)
    })
}
