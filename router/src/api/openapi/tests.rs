//! Checks what the table of calls cannot guarantee: the order of its rows, the use of each code, and the examples.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{generate::TAGS, *};
use crate::api::{Code, path};

#[test]
fn no_row_hides_another_or_shares_its_names() {
    let (document, mut ops) = (parsed(), BTreeSet::new());
    for row in ROWS {
        let segments = row.path.split('/').map(|segment| match segment {
            "{sessionId}" => crate::api::types::examples::SESSION_ID,
            name if name.starts_with('{') => "1",
            literal => literal,
        });
        let route = path::below_prefix(&row.method, &segments.collect::<Vec<_>>().join("/"));
        assert_eq!(route.map(|route| route.op()), Ok(row.op), "{}", row.path);
        assert!(ops.insert(row.op), "two rows are counted as {}", row.op);
    }
    let ids: BTreeSet<_> = operations(&document).map(|(_, operation)| operation["operationId"].as_str()).collect();
    assert_eq!(ids.len(), ROWS.len(), "each call has an operation id of its own");
}

#[test]
fn each_code_but_one_belongs_to_a_call() {
    let document = parsed();
    let is_used = |code: &Code| {
        let example =
            format!("/responses/{}/content/application~1problem+json/examples/{}", code.status().as_u16(), code.name());
        operations(&document).any(|(_, operation)| operation.pointer(&example).is_some())
    };
    let unused: Vec<Code> = Code::ALL.iter().copied().filter(|code| !is_used(code)).collect();
    assert_eq!(unused, [Code::MethodNotAllowed]);
}

/// Schemas are collected by name, so one would silently replace the other.
#[test]
fn no_two_types_share_the_name_of_their_schema() {
    let all = &parsed()["components"]["schemas"];
    for row in ROWS {
        for (name, schema) in (row.describe)(Operation::new(row)).schemas {
            assert_eq!(all[&name], schema, "{name} in {}", row.op);
        }
    }
}

fn operations(document: &Value) -> impl Iterator<Item = (String, &Value)> {
    let paths = document["paths"].as_object().expect("paths");
    paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("methods");
        methods.iter().map(move |(method, operation)| (format!("{method} {path}"), operation))
    })
}

#[test]
fn each_call_has_a_summary_a_group_and_valid_examples() {
    let document = parsed();
    let tags: BTreeSet<&str> = TAGS.iter().map(|(tag, _)| *tag).collect();
    for (call, operation) in operations(&document) {
        assert!(!operation["summary"].as_str().expect("a summary").is_empty(), "{call}");
        assert!(tags.contains(operation["tags"][0].as_str().expect("a tag")), "{call}");
        for parameter in operation["parameters"].as_array().expect("parameters") {
            assert!(parameter["in"] == "path" || parameter["description"].is_string(), "{call}: {parameter}");
            if let Some(example) = parameter.get("example") {
                fits(&document, &parameter["schema"], example, &call);
            }
        }
        let answers = operation["responses"].as_object().expect("responses").values();
        for of in answers.chain(operation.get("requestBody")) {
            for (media_type, content) in of["content"].as_object().into_iter().flatten() {
                let at = format!("{call} {media_type}");
                if let Some(examples) = content["examples"].as_object() {
                    for example in examples.values().filter_map(|example| example["$ref"].as_str()) {
                        let example = &document.pointer(&example[1..]).expect("the example is there")["value"];
                        fits(&document, &content["schema"], example, &at);
                    }
                } else {
                    fits(&document, &content["schema"], &content["example"], &at);
                }
            }
        }
    }
}

/// Checks a value by those parts of JSON Schema that the document uses. Returns the first error.
fn misfit(document: &Value, schema: &Value, value: &Value) -> Option<String> {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/components/schemas/")) {
        let schema = document["components"]["schemas"].get(name);
        let Some(schema) = schema else { return Some(format!("there is no schema {name}")) };
        return misfit(document, schema, value).map(|why| format!("{name}: {why}"));
    }
    let types: Vec<&str> = match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
        one => one.as_str().into_iter().collect(),
    };
    let is = |of: &&str| match *of {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_u64() || value.is_i64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        _ => value.is_object(),
    };
    if !types.is_empty() && !types.iter().any(is) {
        return Some(format!("{value} is no {types:?}"));
    }
    if let Some(allowed) = schema["enum"].as_array().filter(|allowed| !allowed.contains(value)) {
        return Some(format!("{value} is none of {allowed:?}"));
    }
    if let Some(object) = value.as_object() {
        let properties = &schema["properties"];
        for needed in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !object.contains_key(needed) {
                return Some(format!("{needed} is not there: {value}"));
            }
        }
        for (name, value) in object {
            match properties.get(name) {
                Some(schema) => match misfit(document, schema, value) {
                    None => {}
                    Some(why) => return Some(format!("{name}: {why}")),
                },
                None if schema["additionalProperties"] == false => return Some(format!("{name} is unknown")),
                None => {}
            }
        }
    }
    if let Some(items) = schema.get("items") {
        let wrong = value.as_array().into_iter().flatten().find_map(|value| misfit(document, items, value));
        if wrong.is_some() {
            return wrong;
        }
    }
    let all = |key: &str| schema[key].as_array().cloned().unwrap_or_default();
    if let Some(why) = all("allOf").iter().find_map(|schema| misfit(document, schema, value)) {
        return Some(why);
    }
    for key in ["anyOf", "oneOf"] {
        let choices = all(key);
        let fitting = choices.iter().filter(|schema| misfit(document, schema, value).is_none()).count();
        if !choices.is_empty() && fitting == 0 {
            return Some(format!("{value} fits no choice of {schema}"));
        }
    }
    None
}

fn fits(document: &Value, schema: &Value, value: &Value, at: &str) {
    if let Some(why) = misfit(document, schema, value) {
        panic!("{at}: {why}");
    }
}
