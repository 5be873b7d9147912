-- The service's database privileges.
--
-- `migrate` runs this file after the migrations every time, which revokes all other privileges.
-- Keep the privileges that servers of the previous release still use.
--
-- An attacker who steals the service's password can write and decide approvals, as the service
-- does. They cannot rewrite requests, delete recent events, or change the schema.

REVOKE ALL ON SCHEMA approval_authority FROM PUBLIC, approval_authority_service;
REVOKE ALL ON ALL TABLES IN SCHEMA approval_authority FROM PUBLIC, approval_authority_service;
REVOKE ALL ON ALL ROUTINES IN SCHEMA approval_authority FROM PUBLIC, approval_authority_service;

GRANT USAGE ON SCHEMA approval_authority TO approval_authority_service;
GRANT SELECT ON approval_authority.schema_compatibility TO approval_authority_service;

-- The service sets the marker after a loss. It can neither clear it nor choose its time, which
-- would free budgets.
GRANT SELECT, INSERT (id) ON approval_authority.new_history TO approval_authority_service;

-- After a failover or a restore, the service records the new history. Only these functions can.
GRANT SELECT ON approval_authority.history TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.current_history(),
    approval_authority.adopt_history(text[], uuid[]), approval_authority.adopt_timeline()
    TO approval_authority_service;

-- The service appends to the log. It can lock a row of log_locks, but not change it.
GRANT SELECT, INSERT (namespace, epoch) ON approval_authority.logs TO approval_authority_service;
GRANT SELECT, INSERT (namespace), UPDATE (lockable)
    ON approval_authority.log_locks TO approval_authority_service;
GRANT SELECT, INSERT ON approval_authority.events TO approval_authority_service;

-- A new approval is undecided. Later, the service can change its state, but not the request.
GRANT SELECT,
    INSERT (namespace, id, workspace_id, action, context, request_hash, requested_by,
        requester_alias, on_behalf_of, reason, approvals_required, self_approval, approved_ttl_ms,
        deny_cooldown_ms, escalate_after_ms, policy_digest, create_time,
        approvers_from, tags, condition, state, version, expire_time, escalated_to, escalate_time,
        denial_hash, series_hash, first_request_time, budget_excess, stale_time, display_digest,
        requester_names, needs_confirmation, reviewable),
    UPDATE (state, version, verdicts, additional_reasons, expire_time, decide_time, consume_time,
        consumed_by, consumed_key, cooldown_end, result, close_time, closed_by, closed_by_alias,
        close_reason, cancellation, escalated_to, escalate_time, stale_time, approver_names)
    ON approval_authority.approvals TO approval_authority_service;
GRANT SELECT
    ON approval_authority.denials, approval_authority.budget_uses, approval_authority.restores
    TO approval_authority_service;
GRANT SELECT, INSERT ON approval_authority.lifted_denials TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (start_time), DELETE
    ON approval_authority.budget_blocks TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (last_run, run_time)
    ON approval_authority.series TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (request_time, request_hash, preceding_run, update_time), DELETE
    ON approval_authority.first_requests TO approval_authority_service;
-- The deadlines job reschedules its next check of an approval.
GRANT SELECT, UPDATE (wake_time) ON approval_authority.open_approvals TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (parent_id, display_name, tags, is_deleted, replay_cutoff, revision)
    ON approval_authority.workspaces TO approval_authority_service;

-- Stops are never deleted. The service can resume one, together with an event.
GRANT SELECT,
    INSERT (id, namespace, workspace_id, requester, aliases, reason, stopped_by, stopped_by_alias,
        stop_time, is_merged, people),
    UPDATE (resume_time, is_swept)
    ON approval_authority.stops TO approval_authority_service;
GRANT SELECT ON approval_authority.stop_changes TO approval_authority_service;
GRANT SELECT, INSERT ON approval_authority.used_aliases TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (names, request_count, first_time, last_time), DELETE
    ON approval_authority.request_groups TO approval_authority_service;

GRANT SELECT,
    INSERT (key_hash, principal, groups, alias, may_approve,
        login_time, login_for, passkey, use_time, claimed_names),
    UPDATE (use_time),
    DELETE
    ON approval_authority.sessions TO approval_authority_service;

-- The service cannot invite anyone, replace a public key or restore a removed one. It adds a key
-- only with an invitation's secret, and removes one only after a day of grace.
GRANT SELECT, UPDATE (sign_count, use_time)
    ON approval_authority.passkeys TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.register_passkey(uuid, text, bytea, jsonb, text)
    TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.review_passkeys(text[], boolean)
    TO approval_authority_service;
GRANT SELECT, INSERT ON approval_authority.passkey_announcements TO approval_authority_service;
GRANT SELECT ON approval_authority.challenge_key TO approval_authority_service;
GRANT SELECT, INSERT, DELETE ON approval_authority.used_challenges TO approval_authority_service;

GRANT SELECT, INSERT, UPDATE (holder, lease_end)
    ON approval_authority.endpoints TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (revision, tag, failures, retry_time, event_time)
    ON approval_authority.endpoint_cursors TO approval_authority_service;
GRANT SELECT, INSERT, DELETE,
    UPDATE (revision, stage, end_time, shown_revision, shown_stage, posted_revision, recipient,
        channel, message_id, sequence_ids)
    ON approval_authority.announcements TO approval_authority_service;

-- An attacker with the password can corrupt a tree, but cannot sign a different checkpoint.
GRANT SELECT, INSERT, UPDATE (size, root, signed_size, checkpoint)
    ON approval_authority.trees TO approval_authority_service;
GRANT SELECT, INSERT, UPDATE (hashes)
    ON approval_authority.tree_tiles TO approval_authority_service;

-- The clock, and retention, which deletes only old events and closed approvals.
GRANT EXECUTE ON FUNCTION approval_authority.clock() TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.max_future_offset() TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.prune_log(text, bigint, integer)
    TO approval_authority_service;
GRANT EXECUTE ON FUNCTION approval_authority.prune_workspaces(integer)
    TO approval_authority_service;
