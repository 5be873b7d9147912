//! Contexts of about 60 KB. Those of one kind differ only near their ends.

use serde_json::{Value, json};

/// The context of the request with this number.
pub type Generator = fn(usize) -> Value;

/// A list of 30,000 digits.
pub fn digits(number: usize) -> Value {
    let list: Value = (0..30_000).map(|index| index % 10).chain([number]).collect();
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
