//! The Helm chart: the program runs with the variables and files that its pods have.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
};

use approval_evidence::note::PrivateKey;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    certificates::Authority,
    database::Database,
    documents::section,
    issuer::{Key, published},
    metrics::get,
    poll::eventually,
    port::unused_address,
    server::{ServerBuilder, policy_text, program, start, tokens_text},
    tool::tool,
};
use tokio::{io::AsyncWriteExt, process::Command};

const HIDING_ROUTE: &str = r#"
[[backends.api.routes]]
request = "PUT /{workspace_id}"
action = "secret_write"
redact = ["body:/value"]
"#;

/// The objects that `helm template` renders.
async fn rendered(helm: &str, values: &Value) -> Vec<Value> {
    rendered_chart(helm, &our_chart(), values).await
}

fn our_chart() -> PathBuf {
    Path::new(env!("CARGO_WORKSPACE_DIR")).join("deploy/helm")
}

async fn rendered_chart(helm: &str, chart: &Path, values: &Value) -> Vec<Value> {
    let mut command = Command::new(helm);
    command.args(["template", "approvals", "--values", "-"]).arg(chart);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    input.write_all(values.to_string().as_bytes()).await.unwrap();
    drop(input);
    let output = child.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{values}");
    serde_saphyr::from_multiple(&String::from_utf8_lossy(&output.stdout)).unwrap()
}

fn find<'a>(objects: &'a [Value], kind: &str) -> &'a Value {
    objects.iter().find(|object| object["kind"] == kind).expect(kind)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// A pod's only container, with its files in a directory instead of the root.
struct Pod<'a> {
    root: TempDir,
    container: &'a Value,
}

impl<'a> Pod<'a> {
    /// `secrets` are names of Secrets, with a file and its text each.
    fn of(objects: &'a [Value], kind: &str, secrets: &[(&str, &str, &str)]) -> Self {
        let spec = &find(objects, kind)["spec"]["template"]["spec"];
        let root = tempfile::tempdir().unwrap();
        let pod = Self { root, container: &spec["containers"][0] };
        for mount in list(&pod.container["volumeMounts"]) {
            let volume = list(&spec["volumes"]).iter().find(|one| one["name"] == mount["name"]);
            let volume = volume.unwrap();
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
            let files: Vec<(&str, &str)> = match volume["secret"]["secretName"].as_str() {
                None if claim.is_some() => Vec::new(),
                Some(name) => {
                    let files = secrets.iter().filter(|(secret, ..)| *secret == name);
                    // Base64 of a random key is as good a key.
                    let generated = objects.iter().filter(|one| one["metadata"]["name"] == name);
                    let generated = generated.flat_map(|one| one["data"].as_object().unwrap());
                    let generated = generated.map(|(file, data)| (file.as_str(), text(data)));
                    files.map(|(_, file, text)| (*file, *text)).chain(generated).collect()
                }
                None => {
                    let mut maps = objects.iter().filter(|one| one["kind"] == "ConfigMap");
                    let map =
                        maps.find(|map| map["metadata"]["name"] == volume["configMap"]["name"]);
                    let data = map.unwrap()["data"].as_object().unwrap();
                    data.iter().map(|(file, data)| (file.as_str(), text(data))).collect()
                }
            };
            assert_eq!(files.is_empty(), claim.is_some(), "the files of {volume}");
            let dir = pod.root.path().join(text(&mount["mountPath"]).trim_start_matches('/'));
            std::fs::create_dir_all(&dir).unwrap();
            for (file, text) in files {
                std::fs::write(dir.join(file), pod.moved(text)).unwrap();
            }
        }
        pod
    }

    fn moved(&self, text: &str) -> String {
        text.replace("/run/", &format!("{}/run/", self.root.path().display()))
    }

    fn command(&self) -> Command {
        let mut command = program();
        command.args(list(&self.container["args"]).iter().map(text));
        for variable in list(&self.container["env"]) {
            command.env(text(&variable["name"]), self.moved(text(&variable["value"])));
        }
        command
    }

    /// Checks that a listener uses the pod's port of that name, then moves it to a free loopback
    /// port.
    async fn listen(&self, command: &mut Command, key: &str, port: &str) -> SocketAddr {
        let name = format!("APPROVAL_AUTHORITY_{key}__LISTEN");
        let variables = list(&self.container["env"]);
        let variable = variables.iter().find(|variable| variable["name"] == name.as_str());
        let ports = list(&self.container["ports"]);
        let port = ports.iter().find(|one| one["name"] == port).unwrap();
        let expected = format!("0.0.0.0:{}", port["containerPort"]);
        assert_eq!(variable.unwrap()["value"], expected.as_str());
        let address = unused_address();
        command.env(name, address.to_string());
        address
    }
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn the_chart_serves_callers_and_the_page() {
    let helm = tool("helm");
    let database = Database::new().await;
    let certificate = tempfile::tempdir().unwrap();
    Authority::new("theirs").certify(&["authority.test"]).write(certificate.path());
    let certificate = |file| std::fs::read_to_string(certificate.path().join(file)).unwrap();
    let config = r#"
        [auth.jwt.corp]
        issuer = "https://login.test"
        audience = "a"
        jwks = "/run/corp/keys"
        [inbox]
        login = "corp"
        client_id = "approvals"
"#;
    let values = json!({
        "image": {"repository": "registry.test/approval-authority"},
        // The server refuses this policy without a redaction key.
        "policy": policy_text() + HIDING_ROUTE,
        "config": config,
        "secrets": {"corp": "corp-keys"},
        "evidence": {"secret": "signing", "claim": "heads"},
        "inbox": {"host": "approvals.test"},
    });
    let objects = rendered(&helm, &values).await;
    let secrets = [
        ("approval-authority-database", "url", database.url.as_str()),
        ("approval-authority-tokens", "tokens.toml", &tokens_text()),
        ("approval-authority-tls", "tls.crt", &certificate("server.pem")),
        ("approval-authority-tls", "tls.key", &certificate("server.key")),
        ("corp-keys", "keys", &published(&[Key::ec().jwk("1")])),
        ("signing", "evidence.key", &PrivateKey::new("authority.test", &[7; 32]).unwrap().1),
    ];
    let pod = Pod::of(&objects, "Deployment", &secrets);
    let mut command = pod.command();
    // The image's directory.
    command.current_dir(pod.root.path().join("etc/approval-authority"));
    pod.listen(&mut command, "SERVER", "grpc").await;
    let admin = pod.listen(&mut command, "ADMIN", "admin").await;
    let inbox = pod.listen(&mut command, "INBOX", "inbox").await;
    let (_child, _) = start(command).await;

    for probe in ["readinessProbe", "livenessProbe"] {
        let probe = &pod.container[probe]["httpGet"];
        assert_eq!(probe["port"], "admin");
        // It listens a moment before it is ready.
        eventually("the probe succeeds", async || get(admin, text(&probe["path"])).await.0 == 200)
            .await;
    }
    let (status, page) = get(inbox, "/").await;
    assert_eq!(status, 200, "GKE's Ingress checks this path by address: {page}");
    assert_eq!(get(inbox, "/login").await.0, 421);
    assert!(page.contains("answers only to approvals.test"), "{page}");
    assert!(
        pod.root.path().join("run/checkpoints/evidence.checkpoints").exists(),
        "it remembers the heads"
    );
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn the_chart_migrates_as_the_owner() {
    let helm = tool("helm");
    let database = Database::new().await;
    let drop = "DROP SCHEMA approval_authority CASCADE";
    database.execute(drop).await;
    let values = |new_history: bool, force_resume: bool| json!({"image": {"repository": "registry.test/a"}, "policy": "unused", "newHistory": new_history, "forceResume": force_resume});
    let objects = rendered(&helm, &values(false, false)).await;
    let hook = &find(&objects, "Job")["metadata"]["annotations"]["helm.sh/hook"];
    assert_eq!(hook, "pre-install,pre-upgrade");
    let secrets = [("approval-authority-owner", "url", database.owner_url.as_str())];
    let migrated = Pod::of(&objects, "Job", &secrets).command().output().await;
    let migrated = migrated.unwrap();
    assert!(migrated.status.success(), "{migrated:?}");
    database.count("SELECT count(*) FROM approval_authority.approvals").await;

    for (step, active_stops) in [(values(true, false), 1), (values(false, true), 0)] {
        let objects = rendered(&helm, &step).await;
        let output = Pod::of(&objects, "Job", &secrets).command().output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(database.store().active_stops().await.unwrap().len(), active_stops);
    }

    let mut moved = values(false, false);
    moved["moved"] = true.into();
    database.replace_by(database.restore_dump().await).await;
    let objects = rendered(&helm, &moved).await;
    let output = Pod::of(&objects, "Job", &secrets).command().output().await.unwrap();
    assert!(output.status.success(), "{output:?}");

    // So a value that was left set cannot accept a later restore unnoticed.
    let _server = ServerBuilder::new(&database.url).spawn().await;
    for forgotten in [values(true, false), moved] {
        let objects = rendered(&helm, &forgotten).await;
        let refused = Pod::of(&objects, "Job", &secrets).command().output().await.unwrap();
        let why = String::from_utf8(refused.stderr).unwrap();
        assert!(why.contains("stop the servers first"), "{why}");
    }
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn new_history_of_the_chart_knows_the_namespaces_that_servers_have_signed() {
    let database = Database::new().await;
    let values = json!({
        "image": {"repository": "registry.test/a"},
        "policy": "unused",
        "evidence": {"secret": "signing", "claim": "heads"},
        "newHistory": true,
    });
    let objects = rendered(&tool("helm"), &values).await;
    let [of_servers, of_job] = ["Deployment", "Job"].map(|kind| {
        let volumes = list(&find(&objects, kind)["spec"]["template"]["spec"]["volumes"]);
        volumes.iter().find(|volume| volume["name"] == "checkpoints").expect(kind)
    });
    assert_eq!(of_servers, of_job);

    let secrets = [("approval-authority-owner", "url", database.owner_url.as_str())];
    let job = Pod::of(&objects, "Job", &secrets);
    let checkpoint = format!("acme {} 1 {}\n", uuid::Uuid::new_v4(), "00".repeat(32));
    std::fs::write(job.moved("/run/checkpoints/evidence.checkpoints"), checkpoint).unwrap();
    let output = job.command().output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let stops = database.store().active_stops().await.unwrap();
    assert!(stops.iter().any(|stop| stop.namespace.as_str() == "acme"), "{stops:?}");
}

fn names(objects: &[Value]) -> BTreeSet<&str> {
    objects.iter().map(|object| text(&object["metadata"]["name"])).collect()
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn pods_have_scrape_annotations_and_the_users_annotations_and_variables() {
    let variable = json!({"name": "OTEL_SERVICE_NAME", "value": "staging"});
    let values = json!({
        "image": {"repository": "registry.test/a"},
        "policy": "unused",
        "podAnnotations": {"team": "security"},
        "env": [variable],
    });

    let objects = rendered(&tool("helm"), &values).await;

    assert_eq!(
        names(&objects),
        ["approvals", "approvals-migrate", "approvals-redaction-key"].into()
    );
    let pod = &find(&objects, "Deployment")["spec"]["template"];
    let container = &pod["spec"]["containers"][0];
    assert!(list(&container["env"]).contains(&variable));

    let admin = list(&container["ports"]).iter().find(|port| port["name"] == "admin").unwrap();
    for (name, value) in [
        ("prometheus.io/scrape", "true"),
        ("prometheus.io/port", &admin["containerPort"].to_string()),
        ("prometheus.io/path", "/metrics"),
        ("team", "security"),
    ] {
        assert_eq!(pod["metadata"]["annotations"][name], value);
    }
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn users_own_redaction_key_is_not_replaced() {
    let values = json!({
        "image": {"repository": "registry.test/a"},
        "policy": "unused",
        "config": "[proxy]\nredaction_key_file = '/run/own/key'",
    });

    let objects = json!(rendered(&tool("helm"), &values).await).to_string();

    assert!(!objects.contains("REDACTION") && !objects.contains("redaction-key"), "{objects}");
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn chart_keeps_its_image_and_has_its_own_names_as_a_dependency() {
    let helm = tool("helm");
    let parent = tempfile::tempdir().unwrap();
    for dir in ["charts", "templates"] {
        std::fs::create_dir(parent.path().join(dir)).unwrap();
    }
    let mut copy = Command::new("cp");
    copy.arg("-r").arg(our_chart()).arg(parent.path().join("charts/approval-authority"));
    assert!(copy.status().await.unwrap().success());
    let chart = json!({
        "apiVersion": "v2", "name": "shop", "version": "1.0.0",
        "dependencies": [
            {"name": "approval-authority", "version": "*", "condition": "approval-authority.enabled"},
        ],
    });
    std::fs::write(parent.path().join("Chart.yaml"), chart.to_string()).unwrap();
    let templates = ["image", "labels", "pod", "container", "database", "fullname"]
        .map(|name| format!("{{{{ define \"{name}\" }}}}of-the-parent{{{{ end }}}}"));
    std::fs::write(parent.path().join("templates/_helpers.tpl"), templates.concat()).unwrap();

    for (fullname, expected) in [("", "approvals-approval-authority"), ("gate", "gate")] {
        let values = json!({"approval-authority": {
            "enabled": true,
            "fullnameOverride": fullname,
            "image": {"repository": "registry.test/a"},
            "policy": "unused",
            "inbox": {"host": "approvals.test"},
        }});
        let objects = rendered_chart(&helm, parent.path(), &values).await;
        let expected = ["", "-inbox", "-migrate", "-redaction-key"]
            .map(|suffix| format!("{expected}{suffix}"));
        assert_eq!(Vec::from_iter(names(&objects)), expected);
        // Neither the parent's templates nor its name appear anywhere, also in references.
        let all = json!(objects).to_string();
        for foreign in ["of-the-parent", "\"approvals\"", "approvals-inbox", "approvals-migrate"] {
            assert!(!all.contains(foreign), "{foreign}: {all}");
        }
    }
}

/// The `from` of each rule that opens the admin port. Null or an empty list allows every source.
async fn admin_port_sources(values: &Value) -> Vec<Value> {
    let objects = rendered(&tool("helm"), values).await;
    list(&find(&objects, "NetworkPolicy")["spec"]["ingress"])
        .iter()
        .filter(|rule| list(&rule["ports"]).iter().any(|port| port["port"] == "admin"))
        .map(|rule| rule["from"].clone())
        .collect()
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn admin_port_is_closed_until_the_guide_opens_it_for_prometheus() {
    let mut values = json!({"image": {"repository": "registry.test/a"}, "policy": "unused"});
    assert!(admin_port_sources(&values).await.is_empty());

    let guide = section("Deploy");
    let block = guide.split("```").find(|block| block.starts_with("yaml\nadmin:")).unwrap();
    let example: Value = serde_saphyr::from_str(block.trim_start_matches("yaml")).unwrap();
    values["admin"] = example["admin"].clone();
    assert_eq!(json!(admin_port_sources(&values).await), json!([example["admin"]["allowFrom"]]));
}

#[tokio::test]
#[ignore = "needs Helm"]
async fn each_service_takes_its_own_annotations() {
    let grpc = json!({"cloud.google.com/app-protocols": r#"{"grpc":"HTTP2"}"#});
    let page = json!({"cloud.google.com/neg": r#"{"ingress":true}"#});
    let values = json!({
        "image": {"repository": "registry.test/approval-authority"},
        "policy": policy_text(),
        "serviceAnnotations": grpc,
        "inbox": {"host": "approvals.test", "serviceAnnotations": page},
    });

    let objects = rendered(&tool("helm"), &values).await;

    let services = objects.iter().filter(|object| object["kind"] == "Service");
    let annotations: Vec<_> = services.map(|one| &one["metadata"]["annotations"]).collect();
    assert_eq!(annotations, [&grpc, &page]);
}
