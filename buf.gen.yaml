version: v2
clean: true
inputs:
  - directory: .
    # It declares nothing.
    exclude_paths:
      - proto/records.proto
plugins:
  - local: protoc-gen-es
    out: src/gen
    opt:
      - target=ts
      - import_extension=js
