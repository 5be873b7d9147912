//! Who can stop operations, and whether anybody can resume them.

use approval_api::{names::Principal, selector::Selector};

use crate::{Binding, Policy, Role};

/// The authenticators whose credentials never count as a recent login.
const WITHOUT_LOGIN: [&str; 2] = ["tokens:", "mtls:"];

impl Policy {
    /// Whether the policy has approvers, but lets nobody stop a whole namespace.
    pub fn lacks_namespace_stop(&self) -> bool {
        let has_approvers = self.bindings().iter().any(|binding| binding.role == Role::Approver);
        let can_stop = self.bindings().iter().any(|binding| {
            (binding.role == Role::Stopper || approves_everything(binding))
                && binding.workspaces == Selector::All
        });
        has_approvers && !can_stop
    }

    /// Whether somebody may be able to resume the widest stops of a stopper's binding. The policy
    /// doesn't know the tree, so any other workspace may be an ancestor of the stopper's.
    pub(crate) fn may_resume_stops_of(&self, stopper: &Binding) -> bool {
        let mut resumers = self.bindings().iter().filter(|binding| {
            (binding.role == Role::Admin || approves_everything(binding))
                && (binding.workspaces == Selector::All || stopper.workspaces != Selector::All)
                && self.has_holder_who_can_resume(binding)
        });

        match &stopper.namespaces {
            Selector::Some(namespaces) if !stopper.captures_namespace() => {
                namespaces.iter().all(|namespace| {
                    let mut resumers = resumers.clone();
                    resumers
                        .any(|one| one.captures_namespace() || one.namespaces.selects(namespace))
                })
            }
            Selector::Some(_) | Selector::All => {
                resumers.any(|one| one.captures_namespace() || one.namespaces == Selector::All)
            }
        }
    }

    /// Resuming needs a trusted principal, and a recent login if any action does.
    fn has_holder_who_can_resume(&self, binding: &Binding) -> bool {
        let trusted = binding.principals.iter().filter(|one| !self.people().is_distrusted(one));
        let mut holders = trusted.map(Principal::to_string).chain(binding.group_names());
        holders.any(|name| {
            !self.has_confirmations() || !WITHOUT_LOGIN.iter().any(|one| name.starts_with(one))
        })
    }
}

fn approves_everything(binding: &Binding) -> bool {
    binding.role == Role::Approver && binding.actions == Selector::All
}

#[cfg(test)]
mod tests {
    use approval_api::names::Principal;

    use crate::file;

    /// Each argument has `;` between its lines. The stopper's binding starts in line 2.
    fn warned_lines(top: &str, stopper: &str, other: &str) -> Vec<usize> {
        let stopper = format!("[[bindings]];role = 'stopper';{stopper}");
        let text = format!("{top};{stopper};[[bindings]];{other};").replace(';', "\n");
        let warnings = file::warnings(&text, &file::parse(&text).expect(&text));
        warnings.iter().map(|warning| warning.line).collect()
    }

    #[test]
    fn stopper_gets_a_warning_if_nobody_could_resume() {
        let everywhere = "groups = ['corp:on-call'];workspaces = ['*']";
        let in_team = "groups = ['corp:on-call'];workspaces = ['payments-eu']";
        let in_all_tenants = "groups = ['corp:on-call'];workspaces = ['*'];namespaces = ['*']";
        let in_own_tenant = "groups = ['corp:on-call/{namespace}'];workspaces = ['*']";
        let admin = "role = 'admin';principals = ['tokens:sync'];workspaces = ['*']";
        let approver = "role = 'approver';groups = ['corp:a'];workspaces = ['*'];actions = ['*']";
        let of_team = "role = 'approver';groups = ['corp:a'];workspaces = ['pay'];actions = ['*']";
        let of_action = "role = 'approver';groups = ['corp:a'];workspaces = ['*'];actions = ['a']";
        let owners = "role = 'admin';groups = ['corp:owner/{namespace}'];workspaces = ['*']";
        let viewer = "role = 'viewer';groups = ['corp:a'];workspaces = ['*']";

        for (top, stopper, other, is_warned) in [
            ("", everywhere, admin, false),
            ("", everywhere, approver, false),
            ("", everywhere, viewer, true),
            ("", everywhere, of_team, true),
            ("actions.a = {}", everywhere, of_action, true),
            ("", in_team, of_team, false),
            ("", in_all_tenants, admin, true),
            ("", in_all_tenants, owners, false),
            ("", in_own_tenant, admin, true),
            ("", in_own_tenant, owners, false),
            ("distrusted = ['tokens:sync']", everywhere, admin, true),
            ("actions.a.confirm = 'login'", everywhere, admin, true),
            ("actions.a.confirm = 'login'", everywhere, approver, false),
        ] {
            let expected = if is_warned { vec![2] } else { vec![] };
            assert_eq!(warned_lines(top, stopper, other), expected, "{top} {stopper} {other}");
        }
    }

    #[test]
    fn stopper_binding_has_no_actions() {
        let text = "[[bindings]]\nrole = 'stopper'\ngroups = ['corp:a']\nworkspaces = ['*']\n";
        file::parse(text).unwrap();
        file::parse(&format!("{text}actions = ['*']\n")).unwrap_err();
    }

    #[test]
    fn distrusted_principal_gets_no_stopper_role_from_a_placeholder() {
        let text = "distrusted = ['corp:eve']\n[[bindings]]\nrole = 'stopper'\n\
                    groups = ['corp:on-call/{namespace}']\nworkspaces = ['*']\n";
        let policy = file::parse(text).unwrap();
        let groups = [Principal::parse("corp:on-call/acme").unwrap()];

        for (name, count) in [("corp:olga", 1), ("corp:eve", 0)] {
            let principal = Principal::parse(name).unwrap();
            assert_eq!(policy.captured_bindings(&principal, &groups).len(), count, "{name}");
        }
    }
}
