# Envoy in front of two cells. It routes each call by the namespace in its metadata.
static_resources:
  listeners:
  - address: { socket_address: { address: 127.0.0.1, port_value: 10000 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: approvals
          # The cells' limit. Much larger headers make a cell close the connection that all callers share.
          max_request_headers_kb: 16
          http_filters:
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
          route_config:
            virtual_hosts:
            - name: approvals
              domains: ["*"]
              routes:
              # Subscriptions have no end, so Envoy must not set one. The cells limit all other calls.
              - match: { prefix: /, headers: [{ name: x-approval-namespace, string_match: { safe_regex: { regex: "acme|default" } } }] }
                route: { cluster: cell_1, timeout: 0s }
              - match: { prefix: /, headers: [{ name: x-approval-namespace, string_match: { safe_regex: { regex: "globex" } } }] }
                route: { cluster: cell_2, timeout: 0s }
              # gRPC clients get this as PERMISSION_DENIED.
              - match: { prefix: / }
                direct_response: { status: 403, body: { inline_string: "no cell has the namespace in x-approval-namespace" } }
  clusters:
  - name: cell_1
    # Above a cell's own limits. At the default of 1,024, one subscriber's streams make every call fail.
    circuit_breakers: &limits
      thresholds: [{ max_requests: 100000, max_pending_requests: 100000 }]
    typed_extension_protocol_options: &http2
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config:
          # With the default windows, a few subscribers that stop reading block everybody's responses.
          http2_protocol_options: { initial_stream_window_size: 262144, initial_connection_window_size: 536870912 }
    load_assignment:
      cluster_name: cell_1
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50061 } } }
  - name: cell_2
    circuit_breakers: *limits
    typed_extension_protocol_options: *http2
    load_assignment:
      cluster_name: cell_2
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50062 } } }
