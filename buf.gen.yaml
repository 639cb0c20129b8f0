version: v2
plugins:
  - local: protoc-gen-es
    out: gen
    # One start of the generator, and not one for each directory.
    strategy: all
    opt: [target=js+dts, import_extension=js]
