//! Checks the `REDLOCKD_…` variables for unknown names and stray quotes, and finds other
//! variables that seem meant to name the nodes.

use std::path::Path;

use clap::Arg;

use super::options::{is_list, options, variable_of};
use super::origin::{ConfigError, Origin};

/// Returns whether an environment variable is set and not empty.
pub(super) fn has_variable(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// Returns the name of a variable that seems meant to name the nodes, but has no effect. Its value
/// may contain a password.
pub(super) fn ignored_redis_variable() -> Option<String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        seems_to_name_nodes(&name, &value.to_string_lossy()).then_some(name)
    });
    variables.min()
}

/// Returns whether a foreign variable names Redis servers. The test of the name spares
/// `CELERY_BROKER_URL`, and that of the value spares the `REDIS_PORT=tcp://…` of Kubernetes.
fn seems_to_name_nodes(name: &str, value: &str) -> bool {
    const SCHEMES: [&str; 4] = ["redis://", "rediss://", "valkey://", "valkeys://"];
    if name == "REDIS_URL" {
        return !value.is_empty();
    }
    let is_similar = name.starts_with("RED") || name.starts_with("VALKEY");
    let has_address = SCHEMES.iter().any(|scheme| value.contains(scheme));
    is_similar && !name.starts_with("REDLOCKD_") && has_address
}

/// Removes whitespace and quotes around the value of an environment variable, and empty entries of
/// a list. `docker --env-file` keeps the quotes that a shell would remove.
///
/// Removes nothing where that could make the gateway use other locks. The value is then rejected or
/// kept as it is.
pub(super) fn unquote(
    option: &Arg,
    texts: Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, ConfigError> {
    let name = option.get_id().as_str();
    let error = |problem: &str| ConfigError::Setting {
        name: name.to_owned(),
        problem: problem.to_owned(),
        origin: Origin::Environment,
    };
    // clap has already split a list at its commas.
    let text = texts.join(",");
    let trimmed = text.trim();
    let inner = ['"', '\'']
        .iter()
        .find_map(|quote| trimmed.strip_prefix(*quote)?.strip_suffix(*quote));
    if inner.is_some() && ["lock_prefix", "nodes"].contains(&name) {
        return Err(error(
            "there are quotes around the value; write it without them",
        ));
    }
    let plain = inner.unwrap_or(trimmed);
    if name == "lock_prefix" {
        return Ok(texts);
    }
    if name == "data_dir" && plain != text && Path::new(&text).exists() {
        warnings.push(format!(
            "the name of data_dir has quotes or whitespace around it, and is used as it is, because {text:?} exists"
        ));
        return Ok(texts);
    }
    if !is_list(option) {
        return Ok(vec![plain.to_owned()]);
    }
    let parts = plain.split(',').map(str::trim);
    let (parts, empty): (Vec<_>, Vec<_>) = parts.partition(|part| !part.is_empty());
    if name == "nodes" && !empty.is_empty() {
        return Err(error(
            "an address is empty; name every node, or leave the variable out to use the embedded node",
        ));
    }
    Ok(parts.into_iter().map(str::to_owned).collect())
}

/// Returns the `REDLOCKD_…` variables that have no effect on any command.
pub(crate) fn unknown_variables() -> Vec<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    // Filter by prefix first, because each check builds the table of all settings.
    let names = names.filter(|name| name.starts_with("REDLOCKD_"));
    let is_unknown = |name: &String| check_variables([(name.clone(), String::new())]).is_err();
    names.filter(is_unknown).collect()
}

/// Rejects `REDLOCKD_…` variables that match no setting, except those that Kubernetes sets for
/// Services whose names begin with redlockd. Returns warnings for variables that have such a name,
/// but not the value that Kubernetes would set.
pub(super) fn check_variables(
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Vec<String>, ConfigError> {
    /// Variables of the client commands, and those that `redlockd lock` exports. The command that
    /// runs under a lock may itself be redlockd.
    const OTHERS: [&str; 11] = [
        "REDLOCKD_CONFIG",
        "REDLOCKD_SERVER",
        "REDLOCKD_TOKEN",
        "REDLOCKD_TOKEN_FILE",
        "REDLOCKD_CA_FILE",
        "REDLOCKD_CERT_FILE",
        "REDLOCKD_KEY_FILE",
        "REDLOCKD_KEY",
        "REDLOCKD_LEASE_ID",
        "REDLOCKD_FENCING_TOKEN",
        "REDLOCKD_SLOT",
    ];
    let settings: Vec<String> = options().get_arguments().map(variable_of).collect();
    let is_from_kubernetes = |name: &str| {
        name.ends_with("_PORT")
            || name.ends_with("_SERVICE_HOST")
            || name.contains("_SERVICE_PORT")
            || name.contains("_PORT_")
    };
    let mut warnings = Vec::new();
    for (name, value) in variables {
        if !name.starts_with("REDLOCKD_")
            || settings.contains(&name)
            || OTHERS.contains(&name.as_str())
        {
            continue;
        }
        if !is_from_kubernetes(&name) {
            return Err(ConfigError::UnknownVariable(name));
        }
        // Kubernetes writes an address, such as tcp://10.0.0.7:80, except into these.
        let is_number = name.ends_with("_SERVICE_PORT") || name.ends_with("_TCP_PORT");
        if name.ends_with("_PORT") && !is_number && !value.contains("://") {
            warnings.push(format!(
                "{name} is not a setting and has no effect; redlockd --help lists them"
            ));
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_that_no_setting_has_is_refused() {
        let check = |names: &[&str]| {
            let address = "tcp://10.0.0.7:80".to_owned();
            let variables = names
                .iter()
                .map(|name| ((*name).to_owned(), address.clone()));
            check_variables(variables)
        };
        let known = [
            "PATH",
            "REDLOCKD_LISTEN",
            "REDLOCKD_SERVER",
            "REDLOCKD_PORT_80_TCP",
            "REDLOCKD_SERVICE_HOST",
            "REDLOCKD_METRICS_SERVICE_PORT_METRICS",
            "REDLOCKD_METRICS_PORT",
        ];
        assert_eq!(check(&known), Ok(Vec::new()));
        let port = ("REDLOCKD_PORT".to_owned(), "9090".to_owned());
        assert_eq!(check_variables([port]).unwrap().len(), 1);
        let numbers = ["REDLOCKD_SERVICE_PORT", "REDLOCKD_PORT_80_TCP_PORT"];
        let numbers = numbers.map(|name| (name.to_owned(), "80".to_owned()));
        assert_eq!(check_variables(numbers), Ok(Vec::new()));
        let error = ConfigError::UnknownVariable("REDLOCKD_LISTN".to_owned());
        assert_eq!(check(&["REDLOCKD_LISTN"]), Err(error));
    }

    #[test]
    fn a_variable_seems_to_name_nodes_by_its_name_and_its_value() {
        for (name, value, expected) in [
            ("REDIS_URL", "cache:6379", true),
            ("REDLOCK_NODES", "redis://a/0,redis://b/0", true),
            ("REDIS_TLS_URL", "rediss://a", true),
            ("VALKEY_URL", "a=valkey://a", true),
            ("VALKEY_URL", "'valkeys://a'", true),
            ("REDIS_URL", "", false),
            ("REDLOCK_NODES", "", false),
            ("REDIS_PORT", "tcp://10.0.0.7:6379", false),
            ("CELERY_BROKER_URL", "redis://a", false),
            ("REDLOCKD_KEY", "redis://a", false),
        ] {
            assert_eq!(seems_to_name_nodes(name, value), expected, "{name}={value}");
        }
    }

    #[test]
    fn quotes_around_a_value_are_removed_if_that_is_safe() {
        let plain = |name: &str, text: &str| {
            let options = options();
            let mut options = options.get_arguments();
            let option = options.find(|option| option.get_id() == name).unwrap();
            let texts = if is_list(option) {
                text.split(',').map(str::to_owned).collect()
            } else {
                vec![text.to_owned()]
            };
            unquote(option, texts, &mut Vec::new())
        };
        for (text, right) in [
            ("\"a\"", vec!["a"]),
            (" a ", vec!["a"]),
            ("'a, b'", vec!["a", "b"]),
            ("a, b,", vec!["a", "b"]),
            ("a\"b", vec!["a\"b"]),
            ("", vec![]),
        ] {
            assert_eq!(plain("hosts", text).unwrap(), right);
        }
        assert_eq!(plain("jwt_issuer", "a, b").unwrap(), ["a, b"]);
        for nodes in ["\"redis://a,redis://b\"", "", "redis://a,"] {
            assert!(plain("nodes", nodes).is_err());
        }
        assert!(plain("lock_prefix", "\"resource:\"").is_err());
        assert_eq!(plain("lock_prefix", "a ").unwrap(), ["a "]);
    }
}
