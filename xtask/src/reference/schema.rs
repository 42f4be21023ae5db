//! Describes the types and values in the schemas of CRDs and charts.

use serde_yaml::Value;

use super::markdown::code;
use crate::Result;

/// Parses a YAML or JSON file of the workspace. Maps keep the order of the file.
pub(super) fn read(file: &str) -> Result<Value> {
    serde_yaml::from_str(&super::read(file)?).map_err(|error| format!("{file}: {error}"))
}

/// The entries of a map; none for another value.
pub(super) fn entries(map: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = map.as_mapping().into_iter().flatten();
    entries.map(|(key, value)| (key.as_str().unwrap_or_default(), value))
}

/// The items of a list; none for another value.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_sequence().into_iter().flatten()
}

/// Removes the lists and maps around a type. Returns them in words, and the schema of an element.
pub(super) fn element(schema: &Value) -> (String, &Value) {
    let wrappers = [("items", "list of "), ("additionalProperties", "map of ")];
    match wrappers.iter().find(|(key, _)| schema[*key].is_mapping()) {
        Some((key, words)) => {
            let (inner, element) = element(&schema[*key]);
            (format!("{words}{inner}"), element)
        }
        None => (String::new(), schema),
    }
}

/// The type of a schema in words, with its allowed values or its range.
pub(super) fn type_name(schema: &Value) -> Result<String> {
    let (wrappers, schema) = element(schema);
    let name = if schema["enum"].is_sequence() {
        let values = items(&schema["enum"]).filter(|value| !value.is_null());
        let values: Vec<String> = values.map(|value| code(&flow(value))).collect();
        values.join(" or ")
    } else if schema["x-kubernetes-int-or-string"] == true {
        "integer or string".to_owned()
    } else if schema["format"] == "date-time" {
        "time".to_owned()
    } else {
        let names = items(&schema["type"]).chain([&schema["type"]]);
        let names = names.filter_map(Value::as_str).filter(|name| *name != "null");
        names.collect::<Vec<_>>().join(" or ")
    };
    if name.is_empty() {
        return Err(format!("the schema {} has no type", flow(schema)));
    }
    let range = match (schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
        (Some(min), Some(max)) => format!(", {min} to {max}"),
        (Some(min), None) => format!(", at least {min}"),
        (None, Some(max)) => format!(", at most {max}"),
        (None, None) => String::new(),
    };
    Ok(format!("{wrappers}{name}{range}"))
}

/// A value as YAML on one line.
pub(super) fn flow(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(value) => value.to_string(),
        Value::String(text) if text.is_empty() || text.parse::<f64>().is_ok() => {
            format!("{text:?}")
        }
        Value::String(text) => text.clone(),
        Value::Sequence(_) => {
            format!("[{}]", items(value).map(flow).collect::<Vec<_>>().join(", "))
        }
        Value::Mapping(_) => {
            let pairs = entries(value).map(|(key, value)| format!("{key}: {}", flow(value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        Value::Tagged(tagged) => flow(&tagged.value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_described_in_words() {
        let name = |schema| type_name(&serde_yaml::from_str(schema).unwrap());
        for (schema, expected) in [
            ("{type: array, items: {enum: [A, B, null]}}", "list of `A` or `B`"),
            ("{additionalProperties: {type: [string, 'null']}}", "map of string"),
            ("{type: integer, minimum: 0.0, maximum: 7}", "integer, 0 to 7"),
        ] {
            assert_eq!(name(schema).unwrap(), expected);
        }
        assert!(name("{oneOf: []}").is_err());
    }
}
