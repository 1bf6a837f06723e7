# scripts/test.d/lint-protos applies these rules, and has the exceptions for single elements.
version: v2
modules:
  - path: proto
lint:
  use: [STANDARD, COMMENTS]
  ignore_only:
    COMMENTS: [proto/huntlog/peer]
    # Operators see these fields and values through huntctl.
    COMMENT_FIELD: [proto/huntlog/v1/admin_service.proto]
    COMMENT_ENUM_VALUE: [proto/huntlog/v1/admin_service.proto]
