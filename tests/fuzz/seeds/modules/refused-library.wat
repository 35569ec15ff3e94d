(module
  (import "env" "f" (func))
  (func (export "oncue:handler/on-trigger@0.1.0#handle")))
