//! A team's own file of rules.

use approval_shell::RuleSet;

use crate::{PROJECT, selected};

const RULES: &str = r#"
[[rule]]
id = "payout"
message = "Pays merchants"
commands = ["shopctl payouts send|delete !$help"]
holds = ["shopctl payouts send"]

[[rule]]
id = "kubernetes-apply"
except = ["$kubectl apply --context=staging !--server", "kubectl apply -n=qa|--namespace=qa"]
passes = ["kubectl --context=staging apply -f a"]

[[rule]]
id = "deploy"
except = ["make deploy-docs"]

[[rule]]
id = "delete-files"
except = ["rm scratch/*", "sudo ..."]

[[rule]]
id = "database-drop"
except = ["psql --dbname=scratch"]

[[rule]]
id = "database-reset"
except = ["rails db:reset", "rake db:reset ...", "rake db:drop RAILS_ENV=test", "rake db:drop prod-copy"]

[[rule]]
id = "production-shell"
message = "Runs a command in production"
commands = ["kubectl exec --context=prod"]
"#;

#[test]
fn own_rules_are_found_behind_wrappers_and_hide_no_built_in_rule() {
    let rules = RuleSet::parse(RULES).unwrap();
    for (line, expected) in [
        ("shopctl payouts list", &[][..]),
        ("echo shopctl payouts send", &[]),
        ("ssh a 'sudo shopctl payouts send'", &["payout"]),
        ("shopctl payouts delete", &["other-delete", "payout"]),
        ("kubectl --context prod exec web -- ls", &["production-shell"]),
        ("kubectl --context qa exec prod -- ls", &[]),
        ("shopctl run dropdb a", &["database-drop"]),
    ] {
        assert_eq!(selected(&rules, line, PROJECT), expected, "{line}");
    }
}

#[test]
fn exception_applies_only_to_what_the_hook_selects() {
    let rules = RuleSet::parse(RULES).unwrap();
    for line in [
        "timeout 9 kubectl apply -f a --context staging",
        "make deploy-docs",
        "kubectl -n qa apply -k products",
        "CI=1 ls && bundle exec rails db:reset; export A=1",
        "rake db:drop RAILS_ENV=test",
        "rake db:drop prod-copy",
        "rm -rf scratch/a",
        "psql --dbname scratch -c 'DROP TABLE t'",
    ] {
        assert!(selected(&rules, line, PROJECT).is_empty(), "{line}");
        assert_eq!(rules.analyze(line).unwrap().matches.len(), 1, "{line}");
    }
}

#[test]
fn exception_covers_one_command_and_nothing_that_resembles_it() {
    let rules = RuleSet::parse(RULES).unwrap();

    for line in [
        "kubectl apply --context staging; kubectl apply",
        "kubectl apply --context staging -f <(kubectl apply)",
        "kubectl apply --context staging --context prod",
        "kubectl apply --context prod -n staging",
        "kubectl apply --context staging2",
        "kubectl apply --context staging --server=prod",
        "kubectl apply --context staging --prune",
        "kubectl apply --context staging $MORE",
        "kubectl apply --context staging {--context,prod}",
        "kubectl apply --field-manager --context=staging",
        "kubectl apply -- --context staging",
        "kubectl apply # --context staging",
        "cat a | xargs kubectl apply --context staging",
        "ssh a kubectl apply --context staging",
        "kubectl apply -k qa -n eu",
        "kubectl apply -n qa --namespace eu",
        "make deploy-docs deploy",
        "make -s deploy deploy-docs",
        "rm -rf src scratch/a",
        "rm -rf scratch/../src",
        "cd /srv && rm -rf scratch/a",
        "sudo rm -rf src",
        r"psql --dbname scratch -c '\c shop' -c 'DROP TABLE t'",
    ] {
        assert!(!selected(&rules, line, PROJECT).is_empty(), "{line}");
    }
}

#[test]
fn exception_does_not_apply_if_an_alias_overrides_its_option() {
    for (option, arguments, is_held) in [
        ("-n=qa", "-n qa", false),
        ("-n=qa", "-n qa --namespace eu", true),
        ("-n=qa", "-n qa -A", true),
        ("--namespace=qa", "--namespace qa", false),
        ("--namespace=qa", "--namespace qa -neu", true),
        ("-n=qa|--namespace=qa", "--namespace qa", false),
    ] {
        let text =
            format!("[[rule]]\nid = 'kubernetes-apply'\nexcept = ['kubectl apply {option} ...']");
        let rules = RuleSet::parse(&text).unwrap();
        let line = format!("kubectl apply -f a {arguments}");

        assert_eq!(
            selected(&rules, &line, PROJECT).contains(&"kubernetes-apply"),
            is_held,
            "{option}: {line}"
        );
    }
}

#[test]
fn exception_does_not_apply_in_another_environment() {
    let rules = RuleSet::parse(RULES).unwrap();

    for line in [
        "RAILS_ENV=production bin/rails db:reset",
        "DATABASE_URL=eu bundle exec rails db:reset",
        "A=1 sh -c 'rails db:reset'",
        "A=1; rails db:reset",
        "export A=1 && rails db:reset",
        "builtin unset A; rails db:reset",
        ". ./eu.sh; rails db:reset",
        "eval \"$(acme variables)\"; rails db:reset",
        ": ${A:=1}; rails db:reset",
        "cp .env.eu .env && rails db:reset",
        "env -u A rails db:reset",
        "time A=1 rails db:reset",
        "npx dotenv -e eu -- rails db:reset",
        "uv run --env-file eu rails db:reset",
        "for A in eu; do rails db:reset; done",
        "f() { rails db:reset; }; A=1 f",
        "rake db:reset DATABASE_URL=eu",
        "rails db:reset --environment=production",
        "rails db:reset --environment=eu",
        "rails db:reset -eproduction",
        "rails db:reset --database=prod1",
        "rails db:reset --context=prodEU",
        "acme use euProd && rails db:reset",
        "((A=1)); rails db:reset",
        ": $((A++)); rails db:reset",
        "acme use prod && rails db:reset",
        "/srv/prod/bin/rails db:reset",
    ] {
        assert!(selected(&rules, line, PROJECT).contains(&"database-reset"), "{line}");
    }
}

#[test]
fn ambiguous_pattern_is_refused_with_both_suggestions() {
    for key in ["commands", "except"] {
        for (terms, suggestions) in [
            ("--context prod", ["`--context=prod`", "`prod --context`"]),
            ("-n a|b ...", ["`-n=a|-n=b`", "`a|b -n`"]),
            ("!-n a", ["`!-n=a`", "`a !-n`"]),
            ("-n|--namespace=a", ["`-n=a|--namespace=a`", "`--namespace=a|-n`"]),
        ] {
            let text = format!("[[rule]]\nid = 'a'\n{key} = ['kubectl exec {terms}']");
            let error = RuleSet::parse(&text).unwrap_err().to_string();
            assert!(suggestions.iter().all(|one| error.contains(one)), "{error}");
        }
    }
}

#[test]
fn invalid_file_is_refused_with_its_problem() {
    for (text, problem) in [
        (String::new(), "no [[rule]]"),
        ("\n[[rule".to_owned(), "line 2"),
        (format!("{RULES}[paths]"), "unknown key `paths`"),
        (format!("{RULES}[sets]\nhelp = '$help'"), "contains itself"),
        (RULES.replace("commands", "command"), "rule 1: unknown key"),
        (RULES.replace("$help", "$hepl"), "unknown set"),
        (RULES.replace("Pays merchants", ""), "`message`"),
        (RULES.replace("shopctl", "./shopctl"), "without a directory"),
        (RULES.replace("kubernetes-apply", "kubernetes-aply"), "not a built-in rule"),
        (RULES.replace("\"payout\"", "'publish'"), "is built in"),
        (RULES.replace("delete-files", "deploy"), "used twice"),
        (RULES.replace("deploy-docs", "@docs"), "only have operands and options"),
        (RULES.replace("send|", ""), "`payout` does not hold it"),
        (RULES.replace("=staging apply", "=prod apply"), "`kubernetes-apply` holds it"),
    ] {
        let error = RuleSet::parse(&text).and_then(|rules| rules.check_examples()).unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
    }

    RuleSet::parse(RULES).unwrap().check_examples().unwrap();
}
