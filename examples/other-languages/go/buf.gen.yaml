version: v2
managed:
  enabled: true
  override:
    - file_option: go_package
      path: raftnode
      value: worker/pb;pb
plugins:
  - local: [go, tool, protoc-gen-go]
    out: .
    opt: module=worker
  - local: [go, tool, protoc-gen-go-grpc]
    out: .
    opt: module=worker
