version: v2
clean: true
inputs:
  - directory: ../../proto/proto
    paths: [../../proto/proto/geminga/v1, ../../proto/proto/geminga/admin]
plugins:
  - local: protoc-gen-ts_proto
    out: src/gen
    strategy: all
    opt:
      - outputServices=grpc-js
      - env=node
      - forceLong=bigint
      - importSuffix=.js
      - outputJsonMethods=false
      - useExactTypes=false
      - removeEnumPrefix=true
      # A header may be named `__proto__`.
      - useMapType=true
