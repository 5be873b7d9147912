use approval_shell::analyze;

fn commands(line: &str) -> Vec<&str> {
    analyze(line).unwrap().commands.into_iter().map(|span| &line[span]).collect()
}

fn matches(line: &str) -> Vec<&str> {
    analyze(line).unwrap().matches.into_iter().map(|found| &line[found.span]).collect()
}

#[test]
fn commands_are_the_outermost_ones_in_order() {
    let line =
        "echo é 2>&1 | wc; for f in a; do A=1 sh -c 'ls; ls' \"$(pwd)\"; done # x\n(ls\\\n -l)";
    assert_eq!(commands(line), ["echo é 2>&1", "wc", "A=1 sh -c 'ls; ls' \"$(pwd)\"", "ls\\\n -l"]);
    assert!(commands("# nothing").is_empty());
}

#[test]
fn match_has_its_wrappers_and_no_neighbours() {
    let line = "echo ü && sudo ssh db 'dropdb a; dropdb b' && git push -f; ls";
    assert_eq!(matches(line), ["sudo ssh db 'dropdb a; dropdb b'", "git push -f"]);
}

#[test]
fn match_includes_the_text_that_feeds_it() {
    assert_eq!(matches("ls; echo 'DROP TABLE t' | psql; ls"), ["echo 'DROP TABLE t' | psql"]);
    assert_eq!(matches("psql <<E\nDROP TABLE t;\nE\nls"), ["psql <<E\nDROP TABLE t;\n"]);
    assert_eq!(
        matches("ls; Q='DROP TABLE t'; psql -c \"$Q\""),
        ["Q='DROP TABLE t'; psql -c \"$Q\""]
    );
}

#[test]
fn any_way_to_work_elsewhere_changes_the_directory() {
    let changes = |line| analyze(line).unwrap().changes_directory;

    for line in [
        "cd a",
        "ls; (pushd a)",
        "sh -c 'cd a'",
        "git -C a reset --hard",
        "terraform -chdir=a destroy",
        "env -C a ls",
        "ssh a ls",
        "docker exec a ls",
    ] {
        assert!(changes(line), "{line}");
    }

    for line in ["ls a", "echo cd a", "grep -C 3 a b", "sudo terraform destroy"] {
        assert!(!changes(line), "{line}");
    }
}
