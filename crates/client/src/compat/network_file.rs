//! Network files with [`FlowOptions`].

use std::path::Path;

use quorate_core::NetworkSpec;

use super::flow_options::FlowOptions;
use crate::dataflow::{
    definition::{NetworkDefinition, NetworkOptions},
    network_file::{FileError, Format, definition_to_toml, parse_definition, read_definition},
};

/// Like [`read_definition`], for the options of release 0.1.
///
/// # Errors
/// Fails if the file is invalid or sets an option that [`FlowOptions`] cannot hold.
pub fn read_with_options(file: &Path) -> Result<(NetworkSpec, FlowOptions), FileError> {
    split(read_definition(file)?, file)
}

/// Like [`parse_definition`], for the options of release 0.1.
///
/// # Errors
/// Fails if the text is invalid or sets an option that [`FlowOptions`] cannot hold.
pub fn parse_with_options(
    text: &str,
    format: Format,
    file: &Path,
) -> Result<(NetworkSpec, FlowOptions), FileError> {
    split(parse_definition(text, format, file)?, file)
}

/// Like [`definition_to_toml`], for the options of release 0.1.
#[must_use]
pub fn to_toml_with_options(spec: &NetworkSpec, options: &FlowOptions) -> String {
    let options = options.overlay(NetworkOptions::default());
    definition_to_toml(&NetworkDefinition::new(spec.clone(), options))
}

fn split(
    definition: NetworkDefinition,
    file: &Path,
) -> Result<(NetworkSpec, FlowOptions), FileError> {
    let options = FlowOptions::narrow(&definition.options);
    let rest = FlowOptions::default().overlay(definition.options);
    if rest == NetworkOptions::default() {
        return Ok((definition.spec, options));
    }
    let rest = rest.encode();
    let rule = format!("FlowOptions cannot hold {rest}; use read_definition or parse_definition");
    Err(FileError::Invalid { file: file.to_owned(), position: None, field: "options".into(), rule })
}
