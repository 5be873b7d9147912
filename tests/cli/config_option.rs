//! The global `--config` of `approval-authority`.

use test_support::program::{bare_server, run};

#[tokio::test]
async fn config_is_accepted_before_between_and_after_the_commands() {
    for typed in [
        "--config missing.toml serve",
        "--config missing.toml reload",
        "--config missing.toml audit",
        "--config missing.toml passkeys list",
        "passkeys --config missing.toml list",
        "passkeys list --config missing.toml",
    ] {
        let mut command = bare_server(&typed.split(' ').collect::<Vec<_>>());
        command.env("APPROVAL_AUTHORITY_DEV_CONFIG", "of-dev.toml");
        let ran = run(command).await;
        assert!(ran.err.contains("missing.toml") && !ran.err.contains("Usage"), "{typed}: {ran:?}");
    }
}

#[tokio::test]
async fn only_commands_that_change_no_data_use_the_configuration_of_dev() {
    let dir = tempfile::tempdir().unwrap();

    for (name, file) in [
        ("audit", "of-dev.toml"),
        ("health", "of-dev.toml"),
        ("notify test phone", "of-dev.toml"),
        ("passkeys list", "of-dev.toml"),
        ("migrate", "approval-authority.toml"),
        ("notify replay phone", "approval-authority.toml"),
        ("passkeys remove alice", "approval-authority.toml"),
    ] {
        let mut command = bare_server(&name.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.path()).env("APPROVAL_AUTHORITY_DEV_CONFIG", "of-dev.toml");
        let ran = run(command).await;
        assert!(ran.err.contains(file), "{name}: {ran:?}");
    }
}

#[tokio::test]
async fn audit_prefers_the_configuration_in_its_directory_to_that_of_dev() {
    let dir = tempfile::tempdir().unwrap();
    // The file is invalid, so that the error names the file that the command has chosen.
    std::fs::write(dir.path().join("approval-authority.toml"), "not TOML").unwrap();
    let mut command = bare_server(&["audit"]);
    command.current_dir(dir.path()).env("APPROVAL_AUTHORITY_DEV_CONFIG", "of-dev.toml");
    let ran = run(command).await;
    assert!(ran.err.contains("approval-authority.toml"), "{ran:?}");
}

#[tokio::test]
async fn commands_that_write_their_own_configuration_refuse_config() {
    let dir = tempfile::tempdir().unwrap();
    for typed in ["init https://approvals.example.com --approver alice", "dev --data-dir /dev/null"]
    {
        let mut command = bare_server(&["--config", "other.toml"]);
        command.args(typed.split(' ')).current_dir(dir.path());
        let ran = run(command).await;
        assert!(ran.code == Some(2) && ran.err.contains("do not take --config"), "{ran:?}");
    }
}

#[tokio::test]
async fn serve_without_a_configuration_names_init_and_dev() {
    let dir = tempfile::tempdir().unwrap();
    let message = test_support::program::refuses(dir.path()).await;
    for command in ["`approval-authority init`", "`approval-authority dev`"] {
        assert!(message.contains(command), "{message}");
    }
}
