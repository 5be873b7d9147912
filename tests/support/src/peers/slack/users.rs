//! The workspace's users, `users.info` and `users.lookupByEmail`.

use serde_json::{Value, json};

use super::{Arguments, Outcome, Slack, TEAM, Workspace};

impl Slack {
    /// Adds an active, full member.
    pub fn add_user(&self, id: &str, address: &str) {
        self.workspace().users.push(json!({
            "id": id,
            "team_id": TEAM,
            "deleted": false,
            "is_bot": false,
            "is_restricted": false,
            "is_ultra_restricted": false,
            "is_email_confirmed": true,
            "profile": {"email": address},
        }));
    }

    /// Sets a field of a user object, such as `is_restricted`.
    pub fn change_user(&self, id: &str, field: &str, value: Value) {
        let mut workspace = self.workspace();
        workspace.users.iter_mut().find(|user| user["id"] == id).unwrap()[field] = value;
    }
}

impl Workspace {
    pub(super) fn user(&self, id: &str) -> Option<&Value> {
        self.users.iter().find(|user| user["id"] == id)
    }

    /// Unlike a lookup by address, it also finds deactivated users.
    pub(super) fn user_info(&self, arguments: &Arguments) -> Outcome {
        let user = arguments.get("user").and_then(|id| self.user(id));
        user.map(|user| json!({"user": user})).ok_or("user_not_found")
    }

    /// It ignores case, and finds no deactivated user.
    pub(super) fn look_up_by_email(&mut self, arguments: &Arguments) -> Outcome {
        let Some(address) = arguments.get("email") else {
            return Err(self.violation("invalid_arguments", "a lookup needs email"));
        };
        let user = self.users.iter().find(|user| {
            let own = user["profile"]["email"].as_str().unwrap_or_default();
            own.eq_ignore_ascii_case(address) && user["deleted"] != true
        });
        user.map(|user| json!({"user": user})).ok_or("users_not_found")
    }
}
