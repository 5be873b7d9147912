# Tests that each alert fires, and not too early. In each test, production fails next to a healthy staging.
#   promtool test rules deploy/prometheus/alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: no server is ready
    interval: 1m
    input_series:
      - series: 'approval_authority_ready{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '1 1 1 0 0 0 0'
      - series: 'approval_authority_ready{cluster="eu",namespace="production",job="approvals",instance="b"}'
        values: '1 1 1 1 0 0 0'
      - series: 'approval_authority_ready{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '1x6'
    alert_rule_test:
      - eval_time: 4m
        alertname: ApprovalAuthorityNoServerReady
        exp_alerts: []
      - eval_time: 6m
        alertname: ApprovalAuthorityNoServerReady
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'No server is ready; everything that needs an approval is held.'
              runbook: docs/guides/runbook.md#approvalauthoritynoserverready
  - name: all servers of an installation have vanished, and only its proxy is left
    interval: 1m
    input_series:
      - series: 'approval_authority_ready{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '1 1 stale'
      - series: 'up{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '1 1 stale'
      - series: 'approval_authority_ready{cluster="eu",namespace="production",job="approvals",instance="proxy"}'
        values: '1x120'
      - series: 'approval_proxy_open_requests{cluster="eu",namespace="production",job="approvals",instance="proxy"}'
        values: '0x120'
      - series: 'approval_authority_ready{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '1x120'
    alert_rule_test:
      - eval_time: 2h
        alertname: ApprovalAuthorityNoServerReady
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'No server is ready; everything that needs an approval is held.'
              runbook: docs/guides/runbook.md#approvalauthoritynoserverready
  - name: a pod is replaced, and a proxy is removed
    interval: 1m
    input_series:
      - series: 'approval_authority_ready{job="approvals",instance="a"}'
        values: '1 1 stale'
      - series: 'approval_authority_ready{job="approvals",instance="b"}'
        values: '_ 1x10'
      - series: 'approval_authority_ready{job="proxy",instance="c"}'
        values: '1 1 stale'
      - series: 'approval_proxy_open_requests{job="proxy",instance="c"}'
        values: '0 0 stale'
    alert_rule_test:
      - eval_time: 10m
        alertname: ApprovalAuthorityNoServerReady
        exp_alerts: []
  - name: no server was ever scraped
    interval: 1m
    alert_rule_test:
      - eval_time: 2m
        alertname: ApprovalAuthorityNoServerReady
        exp_alerts:
          - exp_labels:
              severity: critical
            exp_annotations:
              summary: 'No server is ready; everything that needs an approval is held.'
              runbook: docs/guides/runbook.md#approvalauthoritynoserverready
  - name: the database is gone
    interval: 1m
    input_series:
      - series: 'approval_authority_database_connection_failures_total{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0 0 0 5 60 120 180 240'
      - series: 'approval_authority_database_connection_failures_total{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '0x7'
    alert_rule_test:
      - eval_time: 3m
        alertname: ApprovalAuthorityDatabaseUnreachable
        exp_alerts: []
      - eval_time: 6m
        alertname: ApprovalAuthorityDatabaseUnreachable
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'Servers cannot connect to the database.'
              runbook: docs/guides/runbook.md#approvalauthoritydatabaseunreachable
  - name: calls fail
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="eu",namespace="production",job="approvals",grpc_type="unary",grpc_service="approvals.v1.ApprovalService",grpc_method="Decide",grpc_code="OK"}'
        values: '0+90x30'
      - series: 'grpc_server_handled_total{cluster="eu",namespace="production",job="approvals",grpc_type="unary",grpc_service="approvals.v1.HttpCheckService",grpc_method="CheckHttpRequest",grpc_code="OK"}'
        values: '0+9000x30'
      - series: 'grpc_server_handled_total{cluster="eu",namespace="production",job="approvals",grpc_type="unary",grpc_service="approvals.v1alpha.ToolCallService",grpc_method="CheckToolCall",grpc_code="Unavailable"}'
        values: '0+1x10 10+10x20'
      - series: 'grpc_server_handled_total{cluster="eu",namespace="staging",job="approvals",grpc_type="unary",grpc_service="approvals.v1.ApprovalService",grpc_method="Decide",grpc_code="OK"}'
        values: '0+9000x30'
    alert_rule_test:
      - eval_time: 10m
        alertname: ApprovalAuthorityCallsFail
        exp_alerts: []
      - eval_time: 25m
        alertname: ApprovalAuthorityCallsFail
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'More than 5% of calls fail with UNAVAILABLE.'
              runbook: docs/guides/runbook.md#approvalauthoritycallsfail
  - name: a fault of ours
    interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{cluster="eu",namespace="production",job="approvals",grpc_type="unary",grpc_service="approvals.v1.ApprovalService",grpc_method="Decide",grpc_code="Internal"}'
        values: '0 0 0 0 0 0 1 1 1'
      - series: 'grpc_server_handled_total{cluster="eu",namespace="production",job="approvals",grpc_type="unary",grpc_service="approvals.v1.ApprovalService",grpc_method="GetApproval",grpc_code="Internal"}'
        values: '0x8'
      - series: 'grpc_server_handled_total{cluster="eu",namespace="staging",job="approvals",grpc_type="unary",grpc_service="approvals.v1.ApprovalService",grpc_method="Decide",grpc_code="Internal"}'
        values: '0x8'
    alert_rule_test:
      - eval_time: 5m
        alertname: ApprovalAuthorityInternalErrors
        exp_alerts: []
      - eval_time: 7m
        alertname: ApprovalAuthorityInternalErrors
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              grpc_method: Decide
            exp_annotations:
              summary: "Decide fails with INTERNAL, which indicates a bug in the service."
              runbook: docs/guides/runbook.md#approvalauthorityinternalerrors
  - name: what became of a commit is not known
    interval: 1m
    input_series:
      - series: 'approval_authority_unconfirmed_commits_total{cluster="eu",namespace="production",job="approvals",outcome="unresolved"}'
        values: '0 0 0 0 1 1'
      - series: 'approval_authority_unconfirmed_commits_total{cluster="eu",namespace="production",job="approvals",outcome="committed"}'
        values: '0 1 2 3 4 5'
      - series: 'approval_authority_unconfirmed_commits_total{cluster="eu",namespace="staging",job="approvals",outcome="unresolved"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 3m
        alertname: ApprovalAuthorityCommitOutcomeUnknown
        exp_alerts: []
      - eval_time: 5m
        alertname: ApprovalAuthorityCommitOutcomeUnknown
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'The outcome of a COMMIT is unknown and could not be determined.'
              runbook: docs/guides/runbook.md#approvalauthoritycommitoutcomeunknown
  - name: a background job is stuck on every server
    interval: 1m
    input_series:
      - series: 'approval_authority_background_job_last_run_timestamp_seconds{cluster="eu",namespace="production",job="approvals",task="deadlines",instance="a"}'
        values: '0 60 120 120 120 120 120 120'
      - series: 'approval_authority_background_job_last_run_timestamp_seconds{cluster="eu",namespace="production",job="approvals",task="deadlines",instance="b"}'
        values: '0 60 60 60 60 60 60 60'
      - series: 'approval_authority_background_job_last_run_timestamp_seconds{cluster="eu",namespace="production",job="approvals",task="retention",instance="a"}'
        values: '0+60x7'
      - series: 'approval_authority_background_job_last_run_timestamp_seconds{cluster="eu",namespace="staging",job="approvals",task="deadlines",instance="a"}'
        values: '0+60x7'
    alert_rule_test:
      - eval_time: 4m
        alertname: ApprovalAuthorityBackgroundJobStuck
        exp_alerts: []
      - eval_time: 7m
        alertname: ApprovalAuthorityBackgroundJobStuck
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              task: deadlines
            exp_annotations:
              summary: 'No server has completed the background job deadlines for two minutes.'
              runbook: docs/guides/runbook.md#approvalauthoritybackgroundjobstuck
  - name: a feed lags
    interval: 1m
    input_series:
      - series: 'approval_authority_feed_lag_seconds{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0 1 0 1 30 90 150'
      - series: 'approval_authority_feed_lag_seconds{cluster="eu",namespace="production",job="approvals",instance="b"}'
        values: '0x6'
      - series: 'approval_authority_feed_lag_seconds{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '0x6'
    alert_rule_test:
      - eval_time: 3m
        alertname: ApprovalAuthorityFeedLags
        exp_alerts: []
      - eval_time: 6m
        alertname: ApprovalAuthorityFeedLags
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              instance: a
            exp_annotations:
              summary: 'a is slow to deliver events.'
              runbook: docs/guides/runbook.md#approvalauthorityfeedlags
  - name: a pool is exhausted
    interval: 1m
    input_series:
      - series: 'approval_authority_database_pool_waiting{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0 0 5x10'
      - series: 'approval_authority_database_pool_in_use{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '8x12'
      - series: 'approval_authority_database_pool_limit{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '8x12'
      - series: 'approval_authority_database_pool_waiting{cluster="eu",namespace="production",job="approvals",instance="b"}'
        values: '0x12'
      - series: 'approval_authority_database_pool_in_use{cluster="eu",namespace="production",job="approvals",instance="b"}'
        values: '8x12'
      - series: 'approval_authority_database_pool_limit{cluster="eu",namespace="production",job="approvals",instance="b"}'
        values: '8x12'
      - series: 'approval_authority_database_pool_waiting{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '1x12'
      - series: 'approval_authority_database_pool_in_use{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '8x12'
      - series: 'approval_authority_database_pool_limit{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '16x12'
    alert_rule_test:
      - eval_time: 4m
        alertname: ApprovalAuthorityPoolExhausted
        exp_alerts: []
      - eval_time: 8m
        alertname: ApprovalAuthorityPoolExhausted
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              instance: a
            exp_annotations:
              summary: 'a has exhausted its database connection pool.'
              runbook: docs/guides/runbook.md#approvalauthoritypoolexhausted
  - name: limits are reached
    interval: 1m
    input_series:
      - series: 'approval_authority_refused_calls_total{cluster="eu",namespace="production",job="approvals",limit="principal",limit_name="reads"}'
        values: '0 0 0 0+50x20'
      - series: 'approval_authority_refused_calls_total{cluster="eu",namespace="production",job="approvals",limit="server",limit_name="calls"}'
        values: '0x23'
      - series: 'approval_authority_refused_calls_total{cluster="eu",namespace="staging",job="approvals",limit="principal",limit_name="reads"}'
        values: '0x23'
    alert_rule_test:
      - eval_time: 3m
        alertname: ApprovalAuthorityRefusesCalls
        exp_alerts: []
      - eval_time: 15m
        alertname: ApprovalAuthorityRefusesCalls
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              limit: principal
              limit_name: reads
            exp_annotations:
              summary: 'Calls are being refused by the limit reads of the principal.'
              runbook: docs/guides/runbook.md#approvalauthorityrefusescalls
  - name: a certificate and a token end
    interval: 1m
    input_series:
      - series: 'approval_authority_expires_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="a",credential="certificate"}'
        values: '1209960x30'
      - series: 'approval_authority_expires_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="a",credential="token"}'
        values: '8640000x30'
      - series: 'approval_authority_expires_timestamp_seconds{cluster="eu",namespace="staging",job="approvals",instance="a",credential="certificate"}'
        values: '8640000x30'
    alert_rule_test:
      - eval_time: 5m
        alertname: ApprovalAuthorityCredentialExpires
        exp_alerts: []
      - eval_time: 7m
        alertname: ApprovalAuthorityCredentialExpires
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              credential: certificate
            exp_annotations:
              summary: 'A certificate expires within two weeks, or has expired.'
              runbook: docs/guides/runbook.md#approvalauthoritycredentialexpires
  - name: nobody decides
    interval: 1m
    input_series:
      - series: 'approval_authority_pending_oldest_seconds{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0+60x400'
      - series: 'approval_authority_pending_oldest_seconds{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '0x400'
    alert_rule_test:
      - eval_time: 4h
        alertname: ApprovalAuthorityNobodyDecides
        exp_alerts: []
      - eval_time: 5h
        alertname: ApprovalAuthorityNobodyDecides
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'A request has been pending for more than four hours.'
              runbook: docs/guides/runbook.md#approvalauthoritynobodydecides
  - name: an endpoint refuses its notifications
    interval: 1m
    input_series:
      - series: 'approval_authority_notify_waiting_since_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="a",endpoint="on-call"}'
        values: '0 0 120x20'
      - series: 'approval_authority_notify_waiting_since_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="b",endpoint="on-call"}'
        values: '0x22'
      - series: 'approval_authority_notify_waiting_since_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="a",endpoint="audit"}'
        values: '0x22'
      - series: 'approval_authority_notify_waiting_since_timestamp_seconds{cluster="eu",namespace="staging",job="approvals",instance="a",endpoint="on-call"}'
        values: '0x22'
    alert_rule_test:
      - eval_time: 11m
        alertname: ApprovalAuthorityNotificationsLate
        exp_alerts: []
      - eval_time: 14m
        alertname: ApprovalAuthorityNotificationsLate
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              endpoint: on-call
            exp_annotations:
              summary: 'on-call has not been notified of an event for ten minutes.'
              runbook: docs/guides/runbook.md#approvalauthoritynotificationslate
  - name: the database is restored under a running server
    interval: 1m
    input_series:
      - series: 'approval_authority_lost_histories_total{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0 0 1x60'
      - series: 'approval_authority_lost_histories_total{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '0x62'
    alert_rule_test:
      - eval_time: 1m
        alertname: ApprovalAuthorityEventsLost
        exp_alerts: []
      - eval_time: 1h
        alertname: ApprovalAuthorityEventsLost
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'The database has lost events; a consumed approval may be open again. Stop the servers that have the labels of this alert.'
              runbook: docs/guides/runbook.md#approvalauthorityeventslost
  - name: an asynchronous standby is promoted
    interval: 1m
    input_series:
      - series: 'approval_authority_history_change_timestamp_seconds{cluster="eu",namespace="production",job="approvals",instance="a"}'
        values: '0 0 120x90'
      - series: 'approval_authority_history_change_timestamp_seconds{cluster="eu",namespace="staging",job="approvals",instance="a"}'
        values: '0x92'
    alert_rule_test:
      - eval_time: 1m
        alertname: ApprovalAuthorityHistoryChanged
        exp_alerts: []
      - eval_time: 3m
        alertname: ApprovalAuthorityHistoryChanged
        exp_alerts:
          - exp_labels:
              severity: critical
              cluster: eu
              namespace: production
              job: approvals
            exp_annotations:
              summary: 'The database has failed over or was restored, so the open requests were cancelled. If it may have lost commits, stops and denials can be missing; then run `migrate --new-history`.'
              runbook: docs/guides/runbook.md#approvalauthorityhistorychanged
      - eval_time: 70m
        alertname: ApprovalAuthorityHistoryChanged
        exp_alerts: []
  - name: the disk is full, and most calls only read
    interval: 1m
    input_series:
      - series: 'approval_authority_failing{cluster="eu",namespace="production",job="approvals",instance="a",component="database_writes"}'
        values: '1x10'
      - series: 'approval_authority_failing{cluster="eu",namespace="staging",job="approvals",instance="a",component="database_writes"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: ApprovalAuthorityComponentFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              instance: a
              component: database_writes
            exp_annotations:
              summary: 'On a, the component database_writes is failing.'
              runbook: docs/guides/runbook.md#approvalauthoritycomponentfailing
  - name: a renewed certificate cannot be used
    interval: 1m
    input_series:
      - series: 'approval_authority_failing{cluster="eu",namespace="production",job="approvals",instance="a",component="certificate_reload"}'
        values: '1x10'
      - series: 'approval_authority_failing{cluster="eu",namespace="production",job="approvals",instance="a",component="database"}'
        values: '1x10'
      - series: 'approval_authority_failing{cluster="eu",namespace="production",job="approvals",instance="a",component="notify_endpoint"}'
        values: '1x10'
      - series: 'approval_authority_failing{cluster="eu",namespace="staging",job="approvals",instance="a",component="certificate_reload"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: ApprovalAuthorityComponentFailing
        exp_alerts: []
      - eval_time: 6m
        alertname: ApprovalAuthorityComponentFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              instance: a
              component: certificate_reload
            exp_annotations:
              summary: 'On a, the component certificate_reload is failing.'
              runbook: docs/guides/runbook.md#approvalauthoritycomponentfailing
  - name: one server has missed a reload, while staging is being upgraded
    interval: 1m
    input_series:
      - series: 'approval_authority_policy_info{cluster="eu",namespace="production",job="approvals",instance="a",digest="new",version="0.1.0"}'
        values: '1x15'
      - series: 'approval_authority_policy_info{cluster="eu",namespace="production",job="approvals",instance="b",digest="old",version="0.1.0"}'
        values: '1x12 stale'
      - series: 'approval_authority_policy_info{cluster="eu",namespace="production",job="approvals",instance="b",digest="new",version="0.1.0"}'
        values: '_x13 1x2'
      - series: 'approval_authority_policy_info{cluster="eu",namespace="staging",job="approvals",instance="a",digest="one",version="0.1.0"}'
        values: '1x15'
      - series: 'approval_authority_policy_info{cluster="eu",namespace="staging",job="approvals",instance="b",digest="one",version="0.1.0"}'
        values: '1x15'
      - series: 'approval_authority_policy_info{cluster="eu",namespace="staging",job="approvals",instance="c",digest="two",version="0.2.0"}'
        values: '1x15'
    alert_rule_test:
      - eval_time: 9m
        alertname: ApprovalAuthorityPoliciesDiffer
        exp_alerts: []
      - eval_time: 11m
        alertname: ApprovalAuthorityPoliciesDiffer
        exp_alerts:
          - exp_labels:
              severity: warning
              cluster: eu
              namespace: production
              job: approvals
              version: 0.1.0
            exp_annotations:
              summary: Servers have run different policies for ten minutes.
              runbook: docs/guides/runbook.md#approvalauthoritypoliciesdiffer
      - eval_time: 14m
        alertname: ApprovalAuthorityPoliciesDiffer
        exp_alerts: []
