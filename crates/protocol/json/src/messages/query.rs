//! Builds a request from a URL query string, such as `selector=greeting&read.consistency=local`.

use serde_json::{Map, Value};

/// Builds a JSON request from query parameters. A dot selects a nested field, and a repeated name
/// makes a list.
#[must_use]
pub fn from_query(pairs: impl IntoIterator<Item = (String, String)>) -> Value {
    let mut request = Map::new();
    for (name, text) in pairs {
        insert(&mut request, &name, text.into());
    }
    request.into()
}

fn insert(object: &mut Map<String, Value>, name: &str, found: Value) {
    if let Some((outer, inner)) = name.split_once('.') {
        let within = object.entry(outer).or_insert_with(|| Map::new().into());
        if let Value::Object(within) = within {
            insert(within, inner, found);
            return;
        }
    }
    match object.get_mut(name) {
        None => drop(object.insert(name.to_owned(), found)),
        Some(Value::Array(all)) => all.push(found),
        Some(one) => *one = Value::Array(vec![one.take(), found]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dots_lead_into_fields_and_names_may_come_again() {
        let pairs = [("a", "1"), ("b.c", "x"), ("b.d", "y"), ("a", "2"), ("a", "3")];
        let pairs = pairs.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(from_query(pairs), json!({ "a": ["1", "2", "3"], "b": { "c": "x", "d": "y" } }));
    }
}
