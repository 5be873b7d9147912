//! The server parses what requesters send.

use approval_shell::{MAX_LINE_BYTES, ParseError, RuleSet, analyze, mask};
use proptest::prelude::*;

/// Pieces of syntax, from which random lines are often valid.
#[rustfmt::skip]
const PIECES: &[&str] = &[
    " ", " ", " ", " ", "\n", ";", " && ", " || ", " | ", "&", "(", ")", "{ ", "; }", "'", "\"",
    "`", "\\", "$", "$(", "${", "}", "$((", "))", "$'", "<(", "<<", "<<-", "<<<", ">", "2>&1",
    "#", "=", "E", "é", "🦀", "a", "-", "--", "-c ", "-n ", "!", "[[ ", " ]]", "if ", "; then ",
    "; fi", "for a in ", "; do ", "; done", "case a in ", ";;", " esac", "time ", "coproc ",
    "function ", "rm ", "dist", "/", "..", "*", "{a,b}", "sh ", "sh -c ", "ssh a ", "eval ",
    "sudo ", "echo ", "cat ", "psql ", "python ", "find . ", "-name ", "-exec ", "xargs ",
    "git push -f", "cd ", "a=", "$a", "mktemp", "A_TOKEN=", "--password=", "a://b:c@d", "execute",
    "system", "\\x", "\\n",
];

pub fn random_line() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(PIECES), 0..14).prop_map(|pieces| pieces.concat())
}

#[test]
fn invalid_syntax_is_an_error() {
    for line in [
        "echo 'a",
        "echo $(ls",
        "if true; then",
        "ls &&",
        "ls >",
        "a=(b <<E\nE\n)",
        "sh -c 'echo \"a'",
    ] {
        assert_eq!(analyze(line).err(), Some(ParseError::Syntax), "{line}");
    }
}

#[test]
fn size_and_nesting_are_bounded() {
    let error = |line: String| analyze(&line).err();
    assert_eq!(error("a".repeat(MAX_LINE_BYTES)), None);
    assert_eq!(error("a".repeat(MAX_LINE_BYTES + 1)), Some(ParseError::TooLong));
    for (open, close, depth) in
        [("echo $(", ")", 20), ("( ", " )", 33), ("sudo ", "", 20), ("ls;", "", 1001)]
    {
        let nested = |depth| format!("{}ls{}", open.repeat(depth), close.repeat(depth));
        assert_eq!(error(nested(depth / 2)), None, "{open}");
        assert_eq!(error(nested(depth)), Some(ParseError::TooComplex), "{open}");
    }
}

#[test]
fn deepest_accepted_line_fits_three_quarters_of_a_default_stack() {
    let blocks = format!("{}{}ls{}", "if a; then ".repeat(32), "a;".repeat(900), "; fi".repeat(32));
    let line = format!("{}{blocks}{}", "echo $(".repeat(14), ")".repeat(14));
    let thread = std::thread::Builder::new().stack_size(1536 * 1024);
    assert!(thread.spawn(move || analyze(&line).is_ok()).unwrap().join().unwrap());
}

#[test]
fn work_is_bounded_when_text_is_reused() {
    let line = format!("a='{}'; {}", "ls;".repeat(200), "$a;".repeat(200));
    assert_eq!(analyze(&line).err(), Some(ParseError::TooComplex));
}

#[test]
fn work_is_bounded_when_a_deep_directory_is_reused() {
    let line = |depth| format!("cd {} && rm -r{}", "a/".repeat(depth), " dist".repeat(100));
    assert!(analyze(&line(20)).is_ok());
    assert_eq!(analyze(&line(1_000)).err(), Some(ParseError::TooComplex));
}

#[test]
fn code_in_a_here_document_does_not_count_as_nesting() {
    let body = "if (a) { b(`${c}`); }\n".repeat(2500);
    assert!(analyze(&format!("cat > a.js <<'E'\n{body}E")).is_ok());
}

#[test]
#[ignore = "slow"]
fn allocations_are_proportional_to_the_line() {
    let long = "a/".repeat(4_000);

    for (start, repeated) in [
        (format!("cd {long} && rm -r"), " dist"),
        (format!("cd {long}; cd b; cd c"), "; ls"),
        (format!("D=/tmp/{long}; rm"), " $D"),
        (format!("mv a {long}; rm"), " b.log"),
        (format!("cd {long} && echo a"), " >b"),
        (format!("a={long}; psql"), " $a"),
        (format!("acme {long}"), " service"),
        (format!("cat {long}dump"), " | psql"),
        ("ls".to_owned(), "; cd a"),
        ("make".to_owned(), " db-reset"),
        ("curl -d a".to_owned(), " --token A1 a/b"),
    ] {
        let line = start + &repeated.repeat(900);
        let allocated = allocation_counter::measure(|| {
            let _ = RuleSet::built_in().select(&line, crate::PROJECT);
        });
        // Freed memory counts too, and each copy of a byte carries twelve for its origin.
        let per_byte = allocated.bytes_total / line.len() as u64;
        assert!(per_byte < 2_500, "{per_byte} bytes for each byte of `{repeated}`");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4096))]

    #[test]
    fn spans_of_any_line_are_valid(line in random_line()) {
        let _ = RuleSet::built_in().select(&line, crate::PROJECT);
        mask(&line, &line, |_| [0; 32]);
        if let Ok(analysis) = analyze(&line) {
            prop_assert!(analysis.commands.is_sorted_by(|a, b| a.end <= b.start));
            for span in analysis.commands.iter().chain(analysis.matches.iter().map(|m| &m.span)) {
                prop_assert!(line.get(span.clone()).is_some_and(|text| !text.is_empty()));
            }
        }
    }

    #[test]
    fn nothing_hides_an_earlier_command(line in random_line()) {
        if let Ok(analysis) = analyze(&format!("git reset --hard\n{line}")) {
            prop_assert_eq!(&analysis.matches[0].rule.id, "git-discard");
        }
    }
}
