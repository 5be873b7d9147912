# Envoy in front of two servers. See README.md.
static_resources:
  listeners:
    # Balances calls, for callers with tokens.
    - address: { socket_address: { address: 0.0.0.0, port_value: 443 } }
      filter_chains:
        - transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              common_tls_context:
                alpn_protocols: [h2]
                tls_certificates:
                  - { certificate_chain: { filename: server.pem }, private_key: { filename: server.key } }
          filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: calls
                # The server's limit. Much larger headers make it close the connection that all callers share.
                max_request_headers_kb: 16
                route_config:
                  virtual_hosts:
                    - name: approvals
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          route:
                            cluster: calls
                            # The default of 15 s ends streams, and calls that wait for a decision.
                            timeout: 0s
                            retry_policy: { retry_on: "connect-failure,refused-stream" }
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
    # Balances connections, for callers with client certificates, which the server must see itself.
    - address: { socket_address: { address: 0.0.0.0, port_value: 8443 } }
      filter_chains:
        - filters:
            - name: tcp
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
                stat_prefix: connections
                cluster: connections
                max_connect_attempts: 2
  clusters:
    - name: calls
      connect_timeout: 2s
      # Above the servers' own limits, which are fair to each principal. At the default of 1,024
      # requests, one subscriber's streams make every call fail.
      circuit_breakers:
        thresholds: [{ max_requests: 100000, max_pending_requests: 100000, max_retries: 100000 }]
      load_assignment:
        cluster_name: calls
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 10.0.0.1, port_value: 50051 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.2, port_value: 50051 } } }
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options:
              # Replaces a connection that has gone silent.
              connection_keepalive: { interval: 15s, timeout: 10s }
              # The connection's window has room for all its streams. With the defaults, a few
              # subscribers that stop reading block everybody's responses.
              initial_stream_window_size: 262144
              initial_connection_window_size: 536870912
      transport_socket:
        name: tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            alpn_protocols: [h2]
            tls_params: { tls_maximum_protocol_version: TLSv1_3 }
            validation_context:
              trusted_ca: { filename: ca.pem }
              match_typed_subject_alt_names:
                - { san_type: DNS, matcher: { exact: approvals.example.com } }
    - name: connections
      connect_timeout: 2s
      # Our clients open a connection for each stream. The defaults allow 1,024.
      circuit_breakers:
        thresholds: [{ max_connections: 100000, max_pending_requests: 100000 }]
      load_assignment:
        cluster_name: connections
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 10.0.0.1, port_value: 50051 } } }
              - endpoint: { address: { socket_address: { address: 10.0.0.2, port_value: 50051 } } }
