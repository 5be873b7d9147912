-- Adds {rows} closed approvals, and a budget use for every ninth, evenly spread from {start} to {end}. Each approval is decided after
-- five minutes and consumed after thirty. Only the events that lists read are written, numbered from {revision}.
SET session_replication_role = replica;
CREATE TEMPORARY TABLE request AS
SELECT n, t.time, (lpad(to_hex(floor(extract(epoch FROM t.time) * 1000)::bigint), 12, '0') || '7' || substr(md5(n::text), 1, 3) || '8'
        || substr(md5(n::text), 4, 15))::uuid AS id,
    'w' || n % 100 AS workspace_id, '{{"amount":15,"order":"A-' || n || '"}}' AS context,
    CASE WHEN n % 10 = 0 THEN 'BUDGET_USED' WHEN n % 10 = 1 THEN 'DENIED' ELSE 'CONSUMED' END AS state
FROM generate_series(1, {rows} * 10 / 9) AS n
CROSS JOIN LATERAL (
    SELECT timestamptz '{start}' + (timestamptz '{end}' - timestamptz '{start}') * ((n - 0.5) / ({rows} * 10 / 9)) AS time
) AS t;
INSERT INTO approval_authority.approvals (namespace, id, workspace_id, action, context, request_hash, requested_by, on_behalf_of, reason,
    approvals_required, approved_ttl_ms, deny_cooldown_ms, policy_digest, create_time, state, version, verdicts, expire_time,
    decide_time, consume_time, consumed_by, cooldown_end)
SELECT 'default', r.id, r.workspace_id, 'refund', r.context, sha256(convert_to(r.context, 'UTF8')), 'tokens:backend', 'sam',
    'the parcel arrived broken', 1, 3600000, 900000, repeat('0f', 32), r.time, r.state, 3,
    jsonb_build_array(jsonb_build_object('approver', 'tokens:alice', 'decision', CASE r.state WHEN 'DENIED' THEN 'DENY' ELSE 'APPROVE' END,
        'reason', 'saw the photo', 'time', r.time + interval '5 minutes')),
    r.time + interval '1 hour', r.time + interval '5 minutes', CASE r.state WHEN 'CONSUMED' THEN r.time + interval '30 minutes' END,
    CASE r.state WHEN 'CONSUMED' THEN 'tokens:backend' END, CASE r.state WHEN 'DENIED' THEN r.time END
FROM request AS r WHERE r.state <> 'BUDGET_USED';
INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, approval_id, version, state, verdicts, expire_time,
    consume_time, event_time, batch_id)
SELECT 'default', {revision} + r.n, r.state, r.workspace_id, r.id, 3, r.state, '[]', r.time,
    CASE r.state WHEN 'CONSUMED' THEN r.time + interval '30 minutes' END, r.time, r.id
FROM request AS r WHERE r.state <> 'BUDGET_USED';
INSERT INTO approval_authority.events (namespace, revision, type, workspace_id, actor, requester, note, budget_use, event_time, batch_id)
SELECT 'default', {revision} + r.n, r.state, r.workspace_id, 'tokens:backend', 'sam', 'the parcel arrived broken',
    jsonb_build_object('id', r.id, 'budget', 'refunds', 'amount', '15', 'action', 'refund', 'context', r.context, 'end_time', r.time,
        'request_hash', repeat('0f', 32), 'policy_digest', repeat('0f', 32)), r.time, r.id
FROM request AS r WHERE r.state = 'BUDGET_USED';
INSERT INTO approval_authority.budget_uses (namespace, revision, id, workspace_id, principal, budget, amount, use_time, end_time,
    request_hash, total_amount, total_calls)
SELECT 'default', {revision} + r.n, r.id, r.workspace_id, 'tokens:backend', 'refunds', 15, r.time, r.time, sha256(''), 0, 0
FROM request AS r WHERE r.state = 'BUDGET_USED';
DROP TABLE request;
