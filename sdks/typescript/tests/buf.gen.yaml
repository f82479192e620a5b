version: v2
clean: true
inputs:
  - directory: tests/proto
plugins:
  - local: protoc-gen-es
    out: tests/gen
    opt: [target=ts, import_extension=js]
