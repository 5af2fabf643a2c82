//! Checks the links of the documentation, and that it covers what the code has.

use std::collections::BTreeSet;
use std::path::Path;

use redlockd::protocol::ErrorCode;
use regex::Regex;

use crate::support::pages;

#[test]
fn every_link_between_documents_leads_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let others = [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "RELEASING.md",
        "SAFETY.md",
        "SECURITY.md",
        "CHANGELOG.md",
        "bench/README.md",
        "examples/README.md",
        "helm/README.md",
        "tests/README.md",
        "tests/proof/README.md",
    ]
    .map(|name| root.join(name));
    let link = Regex::new(r#"(?:\]\(|<(?:img|source) [^>]*src(?:set)?=")([^)"\s]+)"#).unwrap();
    for page in pages().into_iter().chain(others) {
        let text = std::fs::read_to_string(&page).unwrap();
        for (_, [target]) in link
            .captures_iter(&text)
            .map(|captures| captures.extract())
            .filter(|(_, [target])| !target.contains("://"))
        {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() {
                page.clone()
            } else {
                page.parent().unwrap().join(file)
            };
            assert!(file.exists(), "{}: {target}", page.display());
            assert!(
                anchor.is_empty() || anchors(&file).contains(anchor),
                "{}: {target}",
                page.display()
            );
        }
    }
}

/// Released programs print these too, so a section stays even if its message changes.
#[test]
fn the_sections_that_messages_name_exist() {
    let guides = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/how-to");
    for (page, heading) in [
        ("change-nodes.md", "A majority is gone"),
        (
            "change-nodes.md",
            "Settings changed without a new generation",
        ),
        ("install.md", "Go back to the embedded node"),
        ("nodes.md", "Start for the first time"),
    ] {
        let text = std::fs::read_to_string(guides.join(page)).unwrap();
        let has_heading = text.contains(&format!("## {heading}\n"));
        assert!(has_heading, "{page}: {heading}");
    }
    let anchors = anchors(&guides.join("nodes.md"));
    for anchor in ["managed-redis", "sentinel-cluster-and-failover"] {
        assert!(anchors.contains(anchor), "nodes.md#{anchor}");
    }
}

#[test]
fn the_errors_page_has_a_section_for_every_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let codes = ErrorCode::ALL.iter().map(|code| code.as_str().to_owned());
    let codes: BTreeSet<String> = codes.collect();
    let mut sections = anchors(&root.join("docs/reference/errors.md"));
    sections.remove("errors");
    assert_eq!(sections, codes);
}

#[test]
fn the_findings_page_has_a_row_for_every_code() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let find = |pattern: &str, file: &str| -> BTreeSet<String> {
        let text = std::fs::read_to_string(root.join(file)).unwrap();
        let before_tests = text.split("#[cfg(test)]").next().unwrap();
        let pattern = Regex::new(pattern).unwrap();
        let found = pattern.captures_iter(before_tests);
        found.map(|captures| captures[1].to_owned()).collect()
    };
    // The rules pass their code as an argument. The other files set the field.
    let mut codes = BTreeSet::new();
    for rules in ["cluster", "node", "quorum"] {
        codes.extend(find(
            r#"[(,]\s*"([a-z_]+)","#,
            &format!("src/diagnosis/{rules}.rs"),
        ));
    }
    for file in [
        "auth/credentials_file.rs",
        "auth/jwt/claims.rs",
        "commands/doctor.rs",
        "http/operations.rs",
        "tls/trust.rs",
    ] {
        codes.extend(find(r#"code: "(\w+)""#, &format!("src/{file}")));
    }
    let rows = find(r"(?m)^\| `(\w+)` \|", "docs/reference/findings.md");
    assert_eq!(rows, codes);
}

#[test]
fn every_alert_has_a_runbook() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let alerts = std::fs::read_to_string(root.join("helm/files/alerts.yaml")).unwrap();
    let alert = Regex::new(r"- alert: (\w+)").unwrap();
    let alerts: BTreeSet<String> = alert
        .captures_iter(&alerts)
        .map(|captures| captures[1].to_owned())
        .collect();
    let pages = pages().into_iter().filter(|page| {
        page.parent().unwrap().ends_with("runbooks") && !page.ends_with("README.md")
    });
    let pages: BTreeSet<String> = pages
        .map(|page| page.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect();
    assert_eq!(pages, alerts);
}

#[test]
fn every_rule_of_the_protocol_names_a_function() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/explain/protocol.md");
    let text = std::fs::read_to_string(page).unwrap();
    let rule = Regex::new(r"(?m)^\| (\d+) \| .*\(\)`\]\(\S+\.rs\)").unwrap();
    let rules = rule.captures_iter(&text).map(|row| row[1].parse().unwrap());
    let mut rules: Vec<usize> = rules.collect();
    rules.sort_unstable();
    assert_eq!(rules, (1..=63).collect::<Vec<_>>());
}

#[test]
fn every_function_that_a_document_names_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let link = Regex::new(r"\[`(?:\w+::)?(\w+)\(\)`\]\(([^)]+)\)").unwrap();
    for page in ["ARCHITECTURE.md", "docs/explain/protocol.md"].map(|name| root.join(name)) {
        let text = std::fs::read_to_string(&page).unwrap();
        for (_, [function, file]) in link.captures_iter(&text).map(|found| found.extract()) {
            let source = std::fs::read_to_string(page.parent().unwrap().join(file)).unwrap();
            let definition = format!(r"(?:fn |function (?:state\.)?){function}\b");
            let is_defined = Regex::new(&definition).unwrap().is_match(&source);
            assert!(
                is_defined,
                "{}: {function} is not in {file}",
                page.display()
            );
        }
    }
}

/// Returns the anchors of the headings of a page.
fn anchors(page: &Path) -> BTreeSet<String> {
    let text = std::fs::read_to_string(page).unwrap();
    let headings = text.lines().filter_map(|line| {
        line.trim_start_matches('#')
            .strip_prefix(' ')
            .filter(|_| line.starts_with('#'))
    });
    let name = |heading: &str| {
        heading
            .to_lowercase()
            .replace(' ', "-")
            .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
    };
    headings.map(name).collect()
}
