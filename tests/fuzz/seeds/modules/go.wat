(module
  (@custom "go:buildid" "x")
  (import "wasi_snapshot_preview1" "fd_read" (func (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 3)
  (func (export "_start"))
  (data (i32.const 8) "\f1\ff\ff\ff\00\00\01\08")
  (data (i32.const 1024) "\08")
  (data (i32.const 1296) "\00\10\00\00\00\00\00\00"))
