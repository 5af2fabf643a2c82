//! Reads the configuration file.

use std::collections::BTreeMap;
use std::path::Path;

use super::options::{is_list, options};
use super::origin::{ConfigError, Origin, Source};
use crate::util::files;
use crate::util::toml_error;

/// Reads the settings in a file. An error names the line or the setting, never the value, which may
/// be a password.
pub(super) fn read(path: &Path) -> Result<BTreeMap<String, Source>, ConfigError> {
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
