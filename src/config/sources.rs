//! Loads the settings. In order of precedence, they come from flags, environment variables, the
//! configuration file and the defaults.
//!
//! Parsing has two passes. First clap collects flags and environment variables as strings
//! ([`Settings`]). Then the values in the file are added, and all values are passed as flags to a
//! second parser, which knows their types ([`Config`]).

use std::any::TypeId;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::builder::ValueParser;
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value, json};

use super::Config;
use crate::duration;
use crate::files;
use crate::toml_error;

/// The settings whose variables the image sets. They override a file without the user's knowledge.
const SET_BY_IMAGE: [&str; 2] = ["data_dir", "listen"];

/// The raw strings from flags and environment variables. Commands that need a [`Config`] include
/// this type in their options.
#[derive(Clone)]
pub struct Settings(ArgMatches);

/// The raw value of a setting, or the values of a list, and its origin.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub texts: Vec<String>,
    pub origin: Origin,
}

/// Where a value comes from. The greater origin takes precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Default,
    File(PathBuf),
    Environment,
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("the defaults"),
            Self::File(path) => path.display().fmt(f),
            Self::Environment => f.write_str("the environment"),
            Self::Flag => f.write_str("a flag"),
        }
    }
}

/// An error in the settings. Never contains a password or token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{name}: {problem} (from {origin})")]
    Setting {
        name: String,
        problem: String,
        origin: Origin,
    },
    #[error(
        "{0} is set in the environment, but there is no such setting; {advice}", advice = if names_nodes(.0) { "name the nodes in REDLOCKD_NODES or with --node" } else { "redlockd --help lists them" }
    )]
    UnknownVariable(String),
    #[error("cannot read the configuration file {path}: {problem}", path = .path.display())]
    File { path: PathBuf, problem: String },
}

impl Settings {
    /// Collects the settings from `flags` and the environment.
    pub fn from_flags(flags: &[String]) -> Result<Self, clap::Error> {
        let command = Self::augment_args(Command::new("redlockd").no_binary_name(true));
        command.try_get_matches_from(flags).map(Self)
    }

    /// Returns whether any setting, or the configuration file, is given on the command line.
    pub fn are_on_command_line(&self) -> bool {
        let is_given = |name: &str| self.0.value_source(name) == Some(ValueSource::CommandLine);
        let options = options();
        let mut names = options
            .get_arguments()
            .map(|option| option.get_id().as_str());
        is_given("config") || names.any(is_given)
    }

    /// Returns whether the command was given a flag of its own, beside the settings.
    pub(crate) fn has_flag(&self, name: &str) -> bool {
        matches!(self.0.try_get_one::<bool>(name), Ok(Some(true)))
    }

    /// Adds the file and the defaults, and checks all settings.
    pub fn load(&self) -> Result<Config, ConfigError> {
        let (config, errors) = self.inspect()?;
        errors.into_iter().next().map_or(Ok(config), Err)
    }

    /// Works like [`Self::load`], but returns the errors in files beside the settings. If
    /// `nodes_file` has an error, it is the first, and there are no nodes.
    pub(crate) fn inspect(&self) -> Result<(Config, Vec<ConfigError>), ConfigError> {
        let (config, errors) = self.inspect_without_listening()?;
        config.check_listener()?;
        Ok((config, errors))
    }

    /// Works like [`Self::inspect`], but accepts a public `listen` without authentication. The
    /// image sets such an address for every command, also for those that listen on nothing.
    pub(crate) fn inspect_without_listening(
        &self,
    ) -> Result<(Config, Vec<ConfigError>), ConfigError> {
        self.inspect_only(|_| true)
    }

    /// Works like [`Self::inspect`] for the settings of the nodes. The others have their defaults.
    pub(crate) fn inspect_for_nodes(&self) -> Result<(Config, Vec<ConfigError>), ConfigError> {
        self.inspect_only(concerns_nodes)
    }

    /// Works like [`Self::load`] for the settings of the nodes. The others have their defaults: the
    /// gateway's key, for example, may exist only while its service runs.
    pub(crate) fn load_for_nodes(&self) -> Result<Config, ConfigError> {
        let (config, errors) = self.inspect_for_nodes()?;
        errors.into_iter().next().map_or(Ok(config), Err)
    }

    fn inspect_only(
        &self,
        is_needed: fn(&str) -> bool,
    ) -> Result<(Config, Vec<ConfigError>), ConfigError> {
        let mut config = self.parse(is_needed)?.check()?;
        // The variable is not adopted, because it often names a cache.
        if has_variable("REDIS_URL") && !config.names_nodes() {
            config.warnings.push("REDIS_URL has no effect, so the locks are on an embedded node that no other gateway shares; to keep them in Redis, set REDLOCKD_NODES or pass --node".to_owned());
        }
        let mut errors = Vec::from_iter(config.read_node_files().err());
        errors.extend(config.gateway_file_errors());
        Ok((config, errors))
    }

    /// Returns the address at which the gateway serves `/readyz` without TLS.
    ///
    /// Ignores all other settings, because a running gateway is still healthy if the files that
    /// they name have changed.
    pub fn health_address(&self) -> Result<SocketAddr, ConfigError> {
        const NEEDED: [&str; 3] = ["listen", "metrics_listen", "tls_cert_file"];
        let config = self.parse(|name| NEEDED.contains(&name))?;
        if config.metrics_listen.is_none() && config.tls_cert_file.is_some() {
            let problem = "healthcheck does not know the host name in the certificate; set metrics_listen, or pass --server with that name";
            return Err(config.error("tls_cert_file", problem));
        }
        Ok(config.metrics_listen.unwrap_or(config.listen))
    }

    /// Reads from a file, without the environment, the settings that say where its locks are. The
    /// others have their defaults, because the files that they name may be gone.
    pub(crate) fn former(path: &Path) -> Result<Config, ConfigError> {
        let command = Self::augment_args(Command::new("redlockd").no_binary_name(true));
        let command = command.mut_args(|option| option.env(None));
        let mut flag = OsString::from("--config=");
        flag.push(path);
        let matches = command
            .try_get_matches_from([flag])
            .map_err(|error| ConfigError::File {
                path: path.to_owned(),
                problem: error.kind().to_string(),
            })?;
        const NEEDED: [&str; 6] = [
            "max_ttl",
            "nodes",
            "nodes_file",
            "data_dir",
            "lock_prefix",
            "clock_jump_margin",
        ];
        let is_needed = |name: &str| NEEDED.contains(&name) || name.starts_with("node_tls_");
        let mut config = Self(matches).parse(is_needed)?;
        config.choose_nodes()?;
        config.read_node_files()?;
        Ok(config)
    }

    /// Parses the settings that `is_needed` selects. The others have their defaults.
    fn parse(&self, is_needed: impl Fn(&str) -> bool) -> Result<Config, ConfigError> {
        let text = |text: OsString| text.into_string().ok();
        let variables = std::env::vars_os();
        let variables = variables.filter_map(|(name, value)| Some((text(name)?, text(value)?)));
        let mut warnings = check_variables(variables)?;
        let mut file = match self.0.get_one::<PathBuf>("config") {
            Some(path) => read(path)?,
            None => BTreeMap::new(),
        };
        let is_named_in_file = file
            .get("nodes_file")
            .is_some_and(|source| source.texts != [""]);
        let options = options();
        let mut sources = BTreeMap::new();
        let mut flags = Vec::new();
        for option in options.get_arguments() {
            let name = option.get_id().as_str();
            if !is_needed(name) {
                continue;
            }
            let origin = match self.0.value_source(name) {
                Some(ValueSource::CommandLine) => Origin::Flag,
                Some(ValueSource::EnvVariable) => Origin::Environment,
                _ => Origin::Default,
            };
            let given = self.0.get_many::<String>(name).into_iter().flatten();
            let mut texts = given.cloned().collect();
            if origin == Origin::Environment {
                texts = unquote(option, texts, &mut warnings)?;
            }
            if origin == Origin::Environment
                && SET_BY_IMAGE.contains(&name)
                && let Some(ignored) = file.get(name).filter(|source| source.texts != texts)
            {
                let (variable, wanted) = (variable_of(option), ignored.texts.concat());
                warnings.push(format!(
                    "{name} = {wanted:?} in {} has no effect, because {variable} is {:?}; the container image sets this variable, so set it to the value that you want",
                    ignored.origin,
                    texts.concat()
                ));
            }
            let mut source = match file.remove(name) {
                Some(source) if origin == Origin::Default => source,
                _ => Source { texts, origin },
            };
            // Settings that are one of a few words are case-insensitive.
            if is_flag(name) || ["log_format", "log_level"].contains(&name) {
                for text in &mut source.texts {
                    text.make_ascii_lowercase();
                }
            }
            // An empty string unsets a setting that has no default.
            let has_default = !option.get_default_values().is_empty();
            let is_set = source.texts != [""] || has_default || is_list(option);
            if is_set {
                let flag = option.get_long().unwrap_or_default();
                flags.extend(source.texts.iter().map(|text| format!("--{flag}={text}")));
            }
            sources.insert(name.to_owned(), source);
        }
        let matches = options.clone().try_get_matches_from(flags);
        let mut config = matches
            .and_then(|matches| Config::from_arg_matches(&matches))
            .map_err(|error| explain(&error, &options, &sources))?;
        config.sources = sources;
        config.warnings = warnings;
        let overrides_nodes_file = match config.origin("nodes_file") {
            Origin::Default | Origin::File(_) => false,
            Origin::Environment => is_named_in_file,
            Origin::Flag => is_named_in_file || has_variable("REDLOCKD_NODES_FILE"),
        };
        if overrides_nodes_file && !config.names_nodes() {
            let problem = "it is empty and overrides the nodes_file that is set elsewhere, so the gateway would use an embedded node, which knows none of the locks; leave the empty value out, or remove both to use the embedded node";
            return Err(config.error("nodes_file", problem));
        }
        Ok(config)
    }
}

/// Returns whether an unknown option or variable is probably meant to name a Redis server.
pub(crate) fn names_nodes(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["redis", "valkey"].iter().any(|word| name.contains(word)) || name.ends_with("_node")
}

/// Returns whether an environment variable is set and not empty.
fn has_variable(name: &str) -> bool {
    std::env::var_os(name).is_some_and(|value| !value.is_empty())
}

/// Returns whether a setting says how to reach the nodes, or what they store.
pub(super) fn concerns_nodes(name: &str) -> bool {
    const OTHERS: [&str; 9] = [
        "clock_jump_margin",
        "clock_window",
        "data_dir",
        // It bounds `max_ttl`, which the nodes must not get if no gateway could start with it.
        "default_ttl",
        "generation",
        "lock_prefix",
        "max_ttl",
        "trust_persistence",
        "wait_on_new_data",
    ];
    name.starts_with("node") || OTHERS.contains(&name)
}

/// Returns a command with one option for each setting.
fn options() -> Command {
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
fn is_flag(name: &str) -> bool {
    static FLAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let declared = Config::augment_args(Command::new("redlockd"));
        let flags = declared
            .get_arguments()
            .filter(|of| matches!(of.get_action(), ArgAction::SetTrue));
        flags.map(|flag| flag.get_id().to_string()).collect()
    });
    FLAGS.iter().any(|flag| flag == name)
}

fn is_list(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::Append)
}

fn is_number(option: &Arg) -> bool {
    let parsed = option.get_value_parser().type_id();
    [
        TypeId::of::<usize>(),
        TypeId::of::<u32>(),
        TypeId::of::<u64>(),
    ]
    .iter()
    .any(|number| parsed == *number)
}

fn variable_of(option: &Arg) -> String {
    format!("REDLOCKD_{}", option.get_id().as_str().to_uppercase())
}

/// The options of a command that needs the settings. Their values are parsed later, together with
/// those in the file.
impl Args for Settings {
    fn augment_args(command: Command) -> Command {
        let file = Arg::new("config")
            .long("config")
            .env("REDLOCKD_CONFIG")
            .value_name("FILE")
            .value_parser(ValueParser::path_buf())
            .help("TOML file with settings");
        let settings = options().mut_args(|option| {
            let variable = variable_of(&option);
            let delimiter = is_list(&option).then_some(',');
            option
                .env(variable)
                .hide_env(true)
                .value_delimiter(delimiter)
                .value_parser(ValueParser::string())
        });
        command.arg(file).args(settings.get_arguments())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Settings {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

/// Removes whitespace and quotes around the value of an environment variable, and empty entries of
/// a list. `docker --env-file` keeps the quotes that a shell would remove.
///
/// Removes nothing where that could make the gateway use other locks. The value is then rejected or
/// kept as it is.
fn unquote(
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
pub fn unknown_variables() -> Vec<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    // Filter by prefix first, because each check builds the table of all settings.
    let names = names.filter(|name| name.starts_with("REDLOCKD_"));
    let is_unknown = |name: &String| check_variables([(name.clone(), String::new())]).is_err();
    names.filter(is_unknown).collect()
}

/// Rejects `REDLOCKD_…` variables that match no setting, except those that Kubernetes sets for
/// Services whose names begin with redlockd. Returns warnings for variables that have such a name,
/// but not the value that Kubernetes would set.
fn check_variables(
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

/// Reads the settings in a file. An error names the line or the setting, never the value, which may
/// be a password.
fn read(path: &Path) -> Result<BTreeMap<String, Source>, ConfigError> {
    let error = |problem: String| ConfigError::File {
        path: path.to_owned(),
        problem,
    };
    let bytes = std::fs::read(path).map_err(|cause| error(cause.to_string()))?;
    let text = files::decode(&bytes).map_err(error)?;
    let table: toml::Table = text.parse().map_err(|cause: toml::de::Error| {
        error(toml_error::syntax(&text).unwrap_or_else(|| {
            let line = toml_error::line(&text, &cause);
            format!("line {line} has a number that is out of range")
        }))
    })?;
    let options = options();
    let mut settings = BTreeMap::new();
    for (name, value) in table {
        let mut known = options.get_arguments();
        let option = known
            .find(|option| *option.get_id() == *name)
            .ok_or_else(|| {
                error(format!(
                    "there is no setting {name:?}; redlockd --help lists them"
                ))
            })?;
        let texts = match &value {
            toml::Value::Array(values) if is_list(option) => {
                values.iter().map(scalar_to_string).collect()
            }
            value if !is_list(option) => scalar_to_string(value).map(|text| vec![text]),
            _ => None,
        };
        let kind = if is_list(option) {
            "a list"
        } else {
            "a string, a number, true or false"
        };
        let source = Source {
            texts: texts.ok_or_else(|| error(format!("{name} must be {kind}")))?,
            origin: Origin::File(path.to_owned()),
        };
        settings.insert(name, source);
    }
    Ok(settings)
}

fn scalar_to_string(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(value) => Some(value.to_string()),
        _ => None,
    }
}

/// Converts a clap error into one that names the setting and its origin, and contains no password.
fn explain(
    error: &clap::Error,
    options: &Command,
    sources: &BTreeMap<String, Source>,
) -> ConfigError {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.as_str(),
        _ => "",
    };
    // Such as `--max-ttl <DURATION>` or `--audit[=<BOOL>]`.
    let argument = context(ContextKind::InvalidArg).trim_start_matches("--");
    let flag = argument.split([' ', '[']).next();
    let mut known = options.get_arguments();
    let option = known.find(|option| option.get_long() == flag);
    let name = option.map_or("", |option| option.get_id().as_str());

    let value = context(ContextKind::InvalidValue);
    let advice = match std::error::Error::source(error) {
        Some(cause) => cause.to_string(),
        None => "it must be true or false".to_owned(),
    };
    let source = sources.get(name);
    let problem = match name {
        "nodes" => {
            let texts = source.map_or(&[][..], |source| &source.texts);
            let before = texts.iter().take_while(|text| *text != value).count();
            format!("node {}: {advice}", before + 1)
        }
        "jwks" => advice,
        _ => format!("{value:?} is not allowed; {advice}"),
    };
    ConfigError::Setting {
        name: name.to_owned(),
        problem,
        origin: source.map_or(Origin::Default, |source| source.origin.clone()),
    }
}

impl Config {
    /// Returns the name, effective value and origin of each setting, without passwords and tokens.
    /// The value of a setting that is not set is null.
    fn effective(&self) -> Vec<(&str, Value, &Origin)> {
        let options = options();
        let mut settings = Vec::new();
        for (name, source) in &self.sources {
            let mut known = options.get_arguments();
            let option = known.find(|option| option.get_id() == name.as_str());
            let text = source.texts.first().map_or("", String::as_str);
            let value = match name.as_str() {
                "default_ttl" => duration::format(self.default_ttl).into(),
                "hosts" => self.hosts.clone().into(),
                "lock_prefix" => text.into(),
                "max_waiters" => self.wait_bounds().in_all.into(),
                "max_waiters_per_caller" => self.caller_limits().waiters.into(),
                "nodes" => self.nodes.iter().map(|node| format!("{node:?}")).collect(),
                "tokens" if self.tokens.is_some() => "redacted".into(),
                _ if text.is_empty() => Value::Null,
                // The query of a URL may contain a secret.
                "jwks" => text.split('?').next().into(),
                _ if is_flag(name) => Value::from(text == "true"),
                _ if option.is_some_and(is_number) => Value::from(text.parse::<u64>().ok()),
                _ => Value::from(text),
            };
            settings.push((name.as_str(), value, &source.origin));
        }
        settings
    }

    /// Returns the effective settings as a JSON object, without passwords and tokens.
    pub(crate) fn to_json(&self) -> Value {
        let mut settings = Map::new();
        for (name, value, origin) in self.effective() {
            let (source, file) = match origin {
                Origin::Default => ("default", None),
                Origin::File(path) => ("file", Some(path.display().to_string())),
                Origin::Environment => ("environment", None),
                Origin::Flag => ("flag", None),
            };
            let setting = json!({ "value": value, "source": source, "file": file });
            settings.insert(name.to_owned(), setting);
        }
        Value::Object(settings)
    }
}

/// Formats the effective settings as a configuration file, without passwords and tokens.
impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value, origin) in self.effective() {
            let value = match value {
                Value::Null => Value::from(""),
                // A duration of zero needs no unit, and no quotes.
                Value::String(text) if text == "0" => Value::from(0),
                value => value,
            };
            // A file that sets both `nodes` and `nodes_file` would be refused.
            let is_comment = name == "nodes" && self.nodes_file.is_some();
            let mark = if is_comment { "# " } else { "" };
            // A JSON string, number, boolean or array of strings is TOML as well.
            writeln!(f, "{:<42} # {origin}", format!("{mark}{name} = {value}"))?;
        }
        Ok(())
    }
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
    fn quotes_around_a_value_are_removed_if_that_is_safe() {
        let plain = |name: &str, text: &str| {
            let options = options();
            let mut options = options.get_arguments();
            let option = options.find(|option| option.get_id() == name).unwrap();
            let texts = match is_list(option) {
                true => text.split(',').map(str::to_owned).collect(),
                false => vec![text.to_owned()],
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
