//! Slack's users, and whether they belong to the app's workspace.

use serde::Deserialize;

/// The workspace of a token, as `auth.test` returns it.
#[derive(Clone, Debug, Deserialize)]
pub struct Team {
    team_id: String,
    /// Set in an Enterprise Grid organisation.
    enterprise_id: Option<String>,
}

/// The `user` of `users.info` and `users.lookupByEmail` (`reference/objects/user-object`).
#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    /// Such as `U0123ABCD`.
    pub id: String,
    team_id: Option<String>,
    enterprise_user: Option<EnterpriseUser>,
    #[serde(default)]
    deleted: bool,
    #[serde(default)]
    is_bot: bool,
    /// A guest.
    #[serde(default)]
    is_restricted: bool,
    /// A guest in a single channel.
    #[serde(default)]
    is_ultra_restricted: bool,
    #[serde(default)]
    is_stranger: bool,
    #[serde(default)]
    profile: Profile,
}

#[derive(Clone, Debug, Deserialize)]
struct EnterpriseUser {
    enterprise_id: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Profile {
    email: Option<String>,
}

impl Member {
    /// Whether this is an active person of the team or its organisation, and not a guest.
    ///
    /// `is_stranger` alone would not do, because it is false for outsiders in shared channels.
    pub fn is_full_member_of(&self, team: &Team) -> bool {
        let is_in_team = self.team_id.as_ref() == Some(&team.team_id);
        let is_in_organisation = self.enterprise_user.as_ref().is_some_and(|user| {
            !user.enterprise_id.is_empty()
                && team.enterprise_id.as_ref() == Some(&user.enterprise_id)
        });
        let is_guest = self.is_restricted || self.is_ultra_restricted || self.is_stranger;
        (is_in_team || is_in_organisation) && !is_guest && !self.deleted && !self.is_bot
    }

    /// The e-mail address. `None` if the app lacks the scope `users:read.email`.
    ///
    /// Members who have joined through single sign-on never confirm it, so it may only be compared
    /// with the address of a person whose id is known.
    pub fn address(&self) -> Option<&str> {
        self.profile.email.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_active_people_of_the_team_are_full_members() {
        let team: Team = from_value(json!({"team_id": "T1", "enterprise_id": "E1"})).unwrap();

        for (mut user, expected) in [
            (json!({"team_id": "T1"}), true),
            (json!({"team_id": "T2", "enterprise_user": {"enterprise_id": "E1"}}), true),
            (json!({"team_id": "T2", "enterprise_user": {"enterprise_id": "E2"}}), false),
            (json!({"team_id": "T2", "is_stranger": false}), false),
            (json!({}), false),
            (json!({"team_id": "T1", "deleted": true}), false),
            (json!({"team_id": "T1", "is_bot": true}), false),
            (json!({"team_id": "T1", "is_restricted": true}), false),
            (json!({"team_id": "T1", "is_ultra_restricted": true}), false),
        ] {
            user["id"] = json!("U1");
            let member: Member = from_value(user.clone()).unwrap();
            assert_eq!(member.is_full_member_of(&team), expected, "{user}");
        }
    }
}
