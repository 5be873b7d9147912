//! A month of closed approvals.

use crate::database::Database;

/// Closed approvals of the last 28 days: 412 of `run_command` in the workspace `tree`, all approved
/// after 4 s; 100 of `deploy`, of which 30 expired; and `others` of `delete_workspace`.
pub async fn fill(database: &Database, others: usize) {
    let fill = format!(
        "INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by,
            on_behalf_of, reason, approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest,
            create_time, state, version, expire_time, decide_time, consume_time, consumed_by, cooldown_end, result)
        SELECT 'default', (lpad(to_hex(floor(extract(epoch FROM time) * 1000)::bigint), 12, '0') || left(md5(action || n), 20))::uuid,
            workspace, action, '{{}}', sha256(''), 'tokens:backend', '', '', 1, 172800000, 1, '', time, state, 1, time + interval '2 days',
            CASE WHEN state <> 'EXPIRED' THEN decided END, CASE state WHEN 'CONSUMED' THEN decided END,
            CASE state WHEN 'CONSUMED' THEN 'tokens:backend' END, CASE state WHEN 'DENIED' THEN decided END,
            CASE WHEN state = 'CONSUMED' AND n % 29 = 0 THEN 'FAILED' END
        FROM (VALUES ('run_command', 'tree', 412), ('deploy', 'w1', 100), ('delete_workspace', 'w1', {others})) AS a (action, workspace, count)
        CROSS JOIN LATERAL generate_series(1, count) AS n
        CROSS JOIN LATERAL (SELECT now() - (hashtext(action || n) & 1023) * interval '39 minutes' - n * interval '2 milliseconds' AS time,
            CASE WHEN action = 'deploy' AND n <= 30 THEN 'EXPIRED' WHEN action = 'delete_workspace' AND n % 3 = 0 THEN 'DENIED'
                ELSE 'CONSUMED' END AS state) AS t
        CROSS JOIN LATERAL (SELECT time + CASE action WHEN 'run_command' THEN 4 ELSE n % 90 * 40 END * interval '1 second' AS decided) AS d"
    );
    database.execute(&fill).await;
}
