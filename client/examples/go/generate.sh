#!/bin/sh
# Generates the package huntlogv1. The protos name no Go package, so both plugins need one for each file.
set -eu
protos=../../../proto/proto
options=module=example
for file in "$protos"/huntlog/v1/*.proto; do
    options=$options,M${file#"$protos"/}=example/huntlogv1
done
protoc -I "$protos" "$protos"/huntlog/v1/*.proto \
    --plugin=protoc-gen-go="$(go tool -n protoc-gen-go)" --go_out=. --go_opt="$options" \
    --plugin=protoc-gen-go-grpc="$(go tool -n protoc-gen-go-grpc)" --go-grpc_out=. --go-grpc_opt="$options"
