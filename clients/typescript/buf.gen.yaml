# Generates the protobuf code in src/gen.
version: v2
inputs:
  - directory: proto
    paths: [proto/approvals/v1]
    # Only proxies call this service.
    exclude_paths: [proto/approvals/v1/http_checks.proto]
  - directory: errors
plugins:
  - local: node_modules/.bin/protoc-gen-es
    out: src/gen
    opt: [target=ts, import_extension=js]
