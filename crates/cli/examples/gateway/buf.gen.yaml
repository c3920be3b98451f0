version: v2
plugins:
  - local: protoc-gen-es
    out: stubs
    opt: [target=js, import_extension=js]
