//! Prints the effective settings, for `redlockd config`.

use std::fmt;

use serde_json::{Map, Value, json};

use super::Config;
use super::options::{is_flag, is_number, options};
use super::origin::Origin;
use crate::util::duration;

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
                "node_timeout" if source.origin == Origin::Default => {
                    duration::format(self.node_timeout).into()
                }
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
