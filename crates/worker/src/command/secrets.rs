//! Finds the environment variables that hold a worker's secrets, which its commands must not inherit. No IO.

use toml::Value;

/// The variables that name the worker's own credentials.
const CREDENTIALS: [&str; 4] =
    ["QUORATE_CERT", "QUORATE_KEY", "QUORATE_PROFILE", "QUORATE_TOKEN_FILE"];

/// Returns the variables of the worker's credentials, and each `NAME` of `{ env = "NAME" }` in a components file.
///
/// It searches the whole file, so that no option that takes a secret can be missed.
pub(super) fn secret_variables(file: &toml::Table) -> Vec<String> {
    let mut names = Vec::from(CREDENTIALS.map(str::to_owned));
    let mut tables = vec![file];
    while let Some(table) = tables.pop() {
        if let (1, Some(Value::String(name))) = (table.len(), table.get("env")) {
            names.push(name.clone());
        }
        tables.extend(table.values().filter_map(Value::as_table));
    }
    names
}
