version: v2
plugins:
  - local: [go, tool, protoc-gen-go]
    out: pb
    opt: [paths=source_relative, "Mservice.proto=worker/pb;pb"]
  - local: [go, tool, protoc-gen-go-grpc]
    out: pb
    opt: [paths=source_relative, "Mservice.proto=worker/pb;pb"]
