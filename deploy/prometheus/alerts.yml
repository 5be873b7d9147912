# Prometheus alerts. docs/guides/runbook.md has a section for each, with what to do.
# Each installation alerts by itself. Installations must differ in one of the target labels cluster, namespace and job.
# Tested by alerts_test.yml.
groups:
  - name: approval-authority
    rules:
      - alert: ApprovalAuthorityNoServerReady
        # An installation is remembered for a day after its targets have vanished. absent() covers a Prometheus that remembers none.
        # `approvalctl proxy` reports its readiness under the same name, so it is excluded.
        expr: |
          (
            group by (cluster, namespace, job) (last_over_time(approval_authority_ready[1d]) unless last_over_time(approval_proxy_open_requests[1d]))
            unless group by (cluster, namespace, job) (approval_authority_ready == 1 unless approval_proxy_open_requests)
          )
          or absent(last_over_time(approval_authority_ready[1d]) unless last_over_time(approval_proxy_open_requests[1d]))
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No server is ready; everything that needs an approval is held.
          runbook: docs/guides/runbook.md#approvalauthoritynoserverready
      - alert: ApprovalAuthorityDatabaseUnreachable
        expr: sum by (cluster, namespace, job) (rate(approval_authority_database_connection_failures_total[2m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Servers cannot connect to the database.
          runbook: docs/guides/runbook.md#approvalauthoritydatabaseunreachable
      - alert: ApprovalAuthorityCallsFail
        # A proxy also checks its ungated requests, which would hide the failures of other calls.
        expr: sum by (cluster, namespace, job) (rate(grpc_server_handled_total{grpc_service=~"approvals[.].+",grpc_method!="CheckHttpRequest",grpc_code=~"Unavailable|Unknown|DataLoss"}[5m])) / sum by (cluster, namespace, job) (rate(grpc_server_handled_total{grpc_service=~"approvals[.].+",grpc_method!="CheckHttpRequest"}[5m])) > 0.05
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: More than 5% of calls fail with UNAVAILABLE.
          runbook: docs/guides/runbook.md#approvalauthoritycallsfail
      - alert: ApprovalAuthorityInternalErrors
        expr: sum by (cluster, namespace, job, grpc_method) (increase(grpc_server_handled_total{grpc_service=~"approvals[.].+",grpc_code="Internal"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.grpc_method }} fails with INTERNAL, which indicates a bug in the service."
          runbook: docs/guides/runbook.md#approvalauthorityinternalerrors
      - alert: ApprovalAuthorityCommitOutcomeUnknown
        expr: sum by (cluster, namespace, job) (increase(approval_authority_unconfirmed_commits_total{outcome="unresolved"}[15m])) > 0
        labels:
          severity: critical
        annotations:
          summary: The outcome of a COMMIT is unknown and could not be determined.
          runbook: docs/guides/runbook.md#approvalauthoritycommitoutcomeunknown
      - alert: ApprovalAuthorityBackgroundJobStuck
        expr: time() - max by (cluster, namespace, job, task) (approval_authority_background_job_last_run_timestamp_seconds) > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "No server has completed the background job {{ $labels.task }} for two minutes."
          runbook: docs/guides/runbook.md#approvalauthoritybackgroundjobstuck
      - alert: ApprovalAuthorityFeedLags
        expr: max by (cluster, namespace, job, instance) (approval_authority_feed_lag_seconds) > 10
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is slow to deliver events."
          runbook: docs/guides/runbook.md#approvalauthorityfeedlags
      - alert: ApprovalAuthorityPoolExhausted
        expr: approval_authority_database_pool_waiting > 0 and approval_authority_database_pool_in_use >= approval_authority_database_pool_limit
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has exhausted its database connection pool."
          runbook: docs/guides/runbook.md#approvalauthoritypoolexhausted
      - alert: ApprovalAuthorityRefusesCalls
        expr: sum by (cluster, namespace, job, limit, limit_name) (rate(approval_authority_refused_calls_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Calls are being refused by the limit {{ $labels.limit_name }} of the {{ $labels.limit }}."
          runbook: docs/guides/runbook.md#approvalauthorityrefusescalls
      - alert: ApprovalAuthorityCredentialExpires
        expr: min by (cluster, namespace, job, credential) (approval_authority_expires_timestamp_seconds) - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A {{ $labels.credential }} expires within two weeks, or has expired."
          runbook: docs/guides/runbook.md#approvalauthoritycredentialexpires
      - alert: ApprovalAuthorityNobodyDecides
        expr: max by (cluster, namespace, job) (approval_authority_pending_oldest_seconds) > 14400
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A request has been pending for more than four hours.
          runbook: docs/guides/runbook.md#approvalauthoritynobodydecides
      - alert: ApprovalAuthorityNotificationsLate
        expr: max by (cluster, namespace, job, endpoint) (time() - (approval_authority_notify_waiting_since_timestamp_seconds > 0)) > 600
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.endpoint }} has not been notified of an event for ten minutes."
          runbook: docs/guides/runbook.md#approvalauthoritynotificationslate
      - alert: ApprovalAuthorityEventsLost
        expr: max by (cluster, namespace, job) (approval_authority_lost_histories_total) > 0
        labels:
          severity: critical
        annotations:
          summary: The database has lost events; a consumed approval may be open again. Stop the servers that have the labels of this alert.
          runbook: docs/guides/runbook.md#approvalauthorityeventslost
      - alert: ApprovalAuthorityHistoryChanged
        expr: time() - max by (cluster, namespace, job) (approval_authority_history_change_timestamp_seconds > 0) < 3600
        labels:
          severity: critical
        annotations:
          summary: The database has failed over or was restored, so the open requests were cancelled. If it may have lost commits, stops and denials can be missing; then run `migrate --new-history`.
          runbook: docs/guides/runbook.md#approvalauthorityhistorychanged
      - alert: ApprovalAuthorityPoliciesDiffer
        # Another version can compute another digest for the same file.
        expr: count by (cluster, namespace, job, version) (group by (cluster, namespace, job, version, digest) (approval_authority_policy_info)) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Servers have run different policies for ten minutes.
          runbook: docs/guides/runbook.md#approvalauthoritypoliciesdiffer
      - alert: ApprovalAuthorityComponentFailing
        # An unreachable database and the endpoints have their own alerts.
        expr: max by (cluster, namespace, job, instance, component) (approval_authority_failing{component!~"database|notify_endpoint"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "On {{ $labels.instance }}, the component {{ $labels.component }} is failing."
          runbook: docs/guides/runbook.md#approvalauthoritycomponentfailing
