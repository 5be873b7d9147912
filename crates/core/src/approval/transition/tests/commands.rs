//! The checks that each command requires of its caller.

use super::{denials::deny_and_allow_retry, *};

fn commands_without_a_decision() -> [Command; 5] {
    [
        withdraw("backend"),
        revoke("alice"),
        report("backend", OperationResult::Succeeded),
        Command::Cancel { cause: CancelCause::Restore, by: None },
        Command::Recount,
    ]
}

#[test]
fn only_verdicts_and_lifting_a_denial_need_confirmation() {
    for command in [approve("alice"), deny("alice"), lift("alice")] {
        assert!(command.needs_confirmation(), "{command:?}");
    }
    for command in commands_without_a_decision() {
        assert!(!command.needs_confirmation(), "{command:?}");
    }
}

#[test]
fn only_approving_or_waiving_a_cooldown_can_permit_an_operation() {
    for command in [approve("alice"), deny_and_allow_retry("alice"), lift("alice")] {
        assert!(command.can_permit(), "{command:?}");
    }
    for command in commands_without_a_decision().into_iter().chain([deny("alice")]) {
        assert!(!command.can_permit(), "{command:?}");
    }
}

#[test]
fn command_depends_on_the_passkey_that_confirmed_it() {
    let passkey = Uuid::from_u128(7);
    for mut command in [approve("alice"), deny("alice"), lift("alice")] {
        if let Command::Decide { passkeys, .. } | Command::LiftDenial { passkeys, .. } =
            &mut command
        {
            passkeys.push(passkey);
        }
        assert_eq!(command.passkeys(), [passkey], "{command:?}");
    }
}
