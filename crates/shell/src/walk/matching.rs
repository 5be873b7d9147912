//! Applies the rules to one program and its arguments.

use super::{COMMAND_COST, Context, WORD_COST, Walked, Walker, deletions::Supplied, environment};
use crate::{
    Match, ParseError,
    rules::{self, Call, EXEMPT, INSTALLERS, OTHER_DELETE, RULES, Rule, literal_words},
    syntax::Word,
};

/// Stands for the arguments that `xargs` or `find` adds.
const SUPPLIED_PATH: &str = "./{}";

/// Changing a database file is no worse than deleting it.
const SCRATCH_DATABASE_RULES: [&str; 3] = ["database-drop", "database-delete", "database-restore"];

impl<'r> Walker<'_, 'r> {
    pub(super) fn report(&mut self, rule: &'r Rule, words: String, context: &Context) {
        if !context.excepted.iter().any(|id| *id == rule.id) {
            let span = context.span.clone().unwrap_or_default();
            self.analysis.matches.push(Match { rule, words, span });
        }
    }

    pub(super) fn report_built_in(&mut self, id: &str, words: String, context: &Context) {
        if let Some(rule) = rules::rule(id) {
            self.report(rule, words, context);
        }
    }

    pub(super) fn call<'w>(
        &mut self,
        words: &[&'w Word],
        context: &'w Context,
    ) -> Result<Call<'w>, ParseError> {
        let mut strings: Vec<&str> = words.iter().map(|word| word.as_str()).collect();
        strings.extend((context.supplied == Supplied::Unknown).then_some(SUPPLIED_PATH));
        let size: usize = strings.iter().map(|word| WORD_COST + word.len()).sum();
        self.spend(COMMAND_COST + size)?;
        Ok(Call::new(&strings, &context.mentions))
    }

    /// Applies the rules to a program and its arguments, and to the commands that it runs.
    pub(super) fn run(&mut self, words: &[&Word], outer: &Context) -> Walked {
        let [program, arguments @ ..] = words else { return Ok(()) };
        self.secrets.keep_visible(program);
        self.has_set_variables |= environment::is_set_by_program(program, arguments);

        let call = self.call(words, outer)?;
        let mut context = self.with_exceptions(&call, words, outer);
        if self.opens_scratch_database(&call.program, arguments, outer)? {
            context.excepted = SCRATCH_DATABASE_RULES.map(str::to_owned).into();
        }

        self.note_directory(&call.program, arguments, &context)?;
        self.note_moves(&call.program, arguments, &context)?;
        self.overwrite_arguments(&call.program, arguments, &context)?;

        if rules::is_known(&call.program) && !call.surely_installs() {
            self.apply(RULES, &call, words, &context)?;
        }
        self.apply_own_rules(&call, words, &context)?;
        self.look_inside(&call, words, &context)
    }

    /// Replaces the exceptions of the command around this one with its own.
    pub(super) fn with_exceptions(&self, call: &Call, words: &[&Word], outer: &Context) -> Context {
        // An expansion could add an option that overrides the one in the exception.
        let is_plain =
            words.iter().all(|word| word.text.is_literal() && !word.as_str().contains('{'));
        let may_except = self.is_hook
            && !outer.elsewhere
            && !outer.has_own_variables
            && !self.has_set_variables
            && self.is_in_project()
            && outer.supplied == Supplied::Nothing
            && is_plain;
        let rules = self.rules.iter().filter(|one| may_except && call.is_excepted_by(&one.except));
        Context { excepted: rules.map(|rule| rule.id.to_string()).collect(), ..outer.clone() }
    }

    /// A team's patterns only add matches, so a policy's refusals still see every built-in id.
    pub(super) fn apply_own_rules(
        &mut self,
        call: &Call,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        for rule in &self.rules.own {
            if let Some(pattern) = call.find(&rule.verbs)
                && let Some(verb) = call.verb()
            {
                self.report(rule, literal_words([&call.words_of(pattern), verb]), context);
            }
        }
        self.apply(&self.rules.own, call, words, context)
    }

    fn apply(
        &mut self,
        rules: &'r [Rule],
        call: &Call,
        words: &[&Word],
        context: &Context,
    ) -> Walked {
        for rule in rules {
            if let Some(pattern) = call.find(&rule.commands) {
                self.report(rule, call.words_of(pattern), context);
            } else if let Some(pattern) = call.find(&rule.deletes) {
                self.delete(rule, call.words_of(pattern), words, context)?;
            }
        }
        Ok(())
    }

    /// Reports a destructive verb under the first rule whose `verbs` name the program.
    pub(super) fn apply_verbs(&mut self, call: &Call, context: &Context) {
        if call.starts_like(&INSTALLERS) || call.starts_like(&EXEMPT) {
            return;
        }
        let Some(verb) = call.verb() else { return };

        for rule in RULES {
            if let Some(pattern) = rule.verbs.iter().find(|pattern| call.resembles(pattern)) {
                if call.has_terms(&pattern.terms) {
                    self.report(rule, literal_words([&call.words_of(pattern), verb]), context);
                }
                return;
            }
        }

        // An unknown program's name is the requester's text, which no message may carry.
        let program = if rules::is_named(&call.program) { call.program.as_str() } else { "" };
        self.report_built_in(OTHER_DELETE, literal_words([program, verb]), context);
    }
}
