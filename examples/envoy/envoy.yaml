# Envoy in front of an HTTP backend and etcd. It asks the approval authority about every request.
static_resources:
  listeners:
  - address: { socket_address: { address: 127.0.0.1, port_value: 10000 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: http
          http_filters:
          - name: envoy.filters.http.ext_authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              transport_api_version: V3
              grpc_service:
                envoy_grpc: { cluster_name: authority }
                # Longer than the policy's `wait`. The default of 200 ms is too short even for a commit to a busy database.
                timeout: 55s
                initial_metadata:
                - { key: authorization, value: "Bearer %ENVIRONMENT(BACKEND)%" }
              # If the authority does not answer, nothing passes.
              failure_mode_allow: false
              status_on_error: { code: ServiceUnavailable }
              # An approval covers the whole body. The authority refuses a gated request with a longer one, and lets other uploads pass.
              with_request_body: { max_request_bytes: 262144, allow_partial_message: true, pack_as_bytes: true }
              # Otherwise Envoy replaces bytes above 127, and two headers can look alike.
              encode_raw_headers: true
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              # A stream cannot wait for its body. The authority gets none here, so it refuses gated methods.
              - match: { prefix: /etcdserverpb.Watch/, grpc: {} }
                route: { cluster: etcd, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                    check_settings: { context_extensions: { backend: etcd }, disable_request_body_buffering: true }
              - match: { prefix: /etcdserverpb., grpc: {} }
                route: { cluster: etcd, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                    check_settings: { context_extensions: { backend: etcd } }
              - match: { prefix: / }
                # No retries: the filter would not be asked about them.
                # No timeout: after Envoy's default of 15 s, the client gets 504 while an approved call still runs.
                route: { cluster: backend, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                    check_settings: { context_extensions: { backend: api } }
  clusters:
  - name: backend
    load_assignment:
      cluster_name: backend
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8081 } } }
  - name: authority
    # Above the authority's own limits. At the default of 1,024, checks that wait make all others fail.
    circuit_breakers:
      thresholds: [{ max_requests: 100000, max_pending_requests: 100000 }]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: { http2_protocol_options: {} }
    load_assignment:
      cluster_name: authority
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 50051 } } }
  - name: etcd
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: { http2_protocol_options: {} }
    load_assignment:
      cluster_name: etcd
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 2379 } } }
