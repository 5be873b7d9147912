//! Contexts of about 60 KB. Those of one kind differ only near their ends.

use serde_json::{Value, json};

/// The context of the request with this number.
pub type Generator = fn(usize) -> Value;

pub fn nested_digits(number: usize) -> Value {
    digits(number, 26)
}

/// 30,000 digits, `depth` lists deep.
pub fn digits(number: usize, depth: usize) -> Value {
    let mut list: Value = (0..30_000).map(|index| index % 10).chain([number]).collect();
    for _ in 1..depth {
        list = Value::Array(vec![list]);
    }
    json!({ "ids": list })
}

pub fn terraform_plan(number: usize) -> Value {
    let mut plan = String::new();
    for index in 0..360 {
        plan += &format!("  # aws_instance.web_{index} will be updated in-place\n");
        plan += &format!("  ~ resource \"aws_instance\" \"web_{index}\" {{\n");
        plan += "      ~ instance_type = \"t3.small\" -> \"t3.large\"\n    }\n\n";
    }
    json!({ "plan": format!("{plan}Plan: {number} to add, 360 to change, 0 to destroy.\n") })
}

pub fn manifests(number: usize) -> Value {
    let mut items = Vec::new();
    for index in (0..250).chain([number]) {
        let container = json!({ "name": "web", "image": "web:1.4", "ports": [{ "port": 80 }] });
        items.push(json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": { "name": format!("web-{index}"), "labels": { "team": "payments" } },
            "spec": { "replicas": 3, "template": { "spec": { "containers": [container] } } },
        }));
    }
    json!({ "items": items })
}

/// A context under 4 KB, so that the inbox lists all of them, with values that it still compares in
/// detail.
pub fn short_lists(number: usize) -> Value {
    let list = [vec![1; 480]];
    json!({ "number": number, "a": list, "b": list, "c": list, "d": list })
}

/// 3 KB, so that the inbox lists 200 of them.
pub fn equal_names(number: usize) -> Value {
    (0..200).map(|index| (format!("f000_{index}"), number)).collect()
}

pub fn different_names(number: usize) -> Value {
    (0..200).map(|index| (format!("f{number:03}_{index}"), number)).collect()
}
