# Envoy in front of Gitea (port 10001) and an S3 server (port 10002). ../envoy/envoy.yaml explains the filter.
static_resources:
  listeners:
  - address: { socket_address: { address: 127.0.0.1, port_value: 10001 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: gitea
          http_filters: &filters
          - name: envoy.filters.http.ext_authz
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
              transport_api_version: V3
              grpc_service:
                envoy_grpc: { cluster_name: authority }
                timeout: 55s
                initial_metadata:
                - { key: authorization, value: "Bearer %ENVIRONMENT(BACKEND)%" }
              failure_mode_allow: false
              status_on_error: { code: ServiceUnavailable }
              with_request_body: { max_request_bytes: 262144, allow_partial_message: true, pack_as_bytes: true }
              encode_raw_headers: true
          - name: envoy.filters.http.router
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
          route_config:
            virtual_hosts:
            - name: gitea
              domains: ["*"]
              routes:
              - match: { prefix: / }
                route: { cluster: gitea, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": &per_route type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                    check_settings: { context_extensions: { backend: gitea } }
  - address: { socket_address: { address: 127.0.0.1, port_value: 10002 } }
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: s3
          http_filters: *filters
          route_config:
            virtual_hosts:
            - name: s3
              domains: ["*"]
              routes:
              # In S3, the query selects the operation, but the policy's routes don't look at it. So Envoy picks out the two
              # POSTs of a multipart upload. The pattern must match the complete query.
              - match:
                  prefix: /
                  headers:
                  - { name: ":method", string_match: { exact: POST } }
                  - { name: ":path", string_match: { safe_regex: { regex: '[^?#]+\?(uploads=?|uploadId=[\w.~%-]+)' } } }
                route: { cluster: s3, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": *per_route
                    check_settings: { context_extensions: { backend: s3-multipart } }
              - match: { prefix: / }
                route: { cluster: s3, timeout: 0s }
                typed_per_filter_config:
                  envoy.filters.http.ext_authz:
                    "@type": *per_route
                    check_settings: { context_extensions: { backend: s3 } }
  clusters:
  - name: gitea
    load_assignment:
      cluster_name: gitea
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 3000 } } }
  - name: s3
    load_assignment:
      cluster_name: s3
      endpoints:
      - lb_endpoints:
        - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8333 } } }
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
