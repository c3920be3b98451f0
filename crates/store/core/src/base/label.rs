//! Labels: key-value attributes that workers declare and processes require.

use std::collections::BTreeMap;

use crate::{
    dataflow::network::COMPONENT_BYTES_MAX, registry::component::COMPONENT_LABEL,
    store::rejection::Rejection,
};

/// Maximum number of labels that a worker has, or that a process requires.
pub const LABELS_MAX: usize = 64;
/// Maximum length of a label's name and of its value, in bytes.
pub const LABEL_BYTES_MAX: usize = 256;

/// Maximum number of component labels per worker.
pub const COMPONENTS_MAX: usize = 1_024;

/// Validates a worker's labels. Component labels have their own limits.
///
/// # Errors
/// Fails with the violated rule and its field.
pub(crate) fn validate_worker(labels: &BTreeMap<String, String>) -> Result<(), Rejection> {
    let is_component = |name: &str| name.starts_with(COMPONENT_LABEL);
    let (components, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        labels.clone().into_iter().partition(|(name, _)| is_component(name));
    let bytes_max = COMPONENT_LABEL.len() + COMPONENT_BYTES_MAX;
    let fits = |(name, value): (&String, &String)| {
        name.len() <= bytes_max && value.len() <= LABEL_BYTES_MAX
    };
    if components.len() > COMPONENTS_MAX || !components.iter().all(fits) {
        let rule = format!(
            "at most {COMPONENTS_MAX} components, each of at most {COMPONENT_BYTES_MAX} bytes"
        );
        return Err(Rejection::invalid("labels", rule));
    }
    validate("labels", &others)
}

/// Validates labels, and reports errors under `field`.
///
/// # Errors
/// Fails with the violated rule and its field.
pub(crate) fn validate(field: &str, labels: &BTreeMap<String, String>) -> Result<(), Rejection> {
    if labels.len() > LABELS_MAX {
        return Err(Rejection::invalid(field, format!("at most {LABELS_MAX}")));
    }
    let fits = |text: &String| text.len() <= LABEL_BYTES_MAX;
    if labels.iter().all(|(name, value)| !name.is_empty() && fits(name) && fits(value)) {
        return Ok(());
    }
    let rule = format!("names and values of at most {LABEL_BYTES_MAX} bytes, names not empty");
    Err(Rejection::invalid(field, rule))
}
