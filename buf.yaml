version: v2
modules:
  - path: proto
lint:
  use:
    - BASIC
  except:
    # Reflection shows these paths, and programs import them.
    - DIRECTORY_SAME_PACKAGE
    - PACKAGE_DIRECTORY_MATCH
    - PACKAGE_SAME_DIRECTORY
  ignore_only:
    # Names as in raft-rs.
    ENUM_VALUE_UPPER_SNAKE_CASE:
      - proto/eraftpb.proto
    # Names as in etcd.
    FIELD_LOWER_SNAKE_CASE:
      - proto/etcd
    # Programs import all records through this file.
    IMPORT_NO_PUBLIC:
      - proto/records.proto
