(component
  (import "oncue:handler/types@0.1.0" (instance $types
    (export "message" (type (sub resource)))
    (type $retry-shape (record (field "reason" string) (field "after" (option u64))))
    (export "retry" (type $retry (eq $retry-shape)))
    (type $failure-shape
      (variant (case "retry" $retry) (case "reject" string) (case "defer" u64)))
    (export "failure" (type (eq $failure-shape)))))
  (alias export $types "message" (type $message))
  (alias export $types "retry" (type $retry))
  (alias export $types "failure" (type $failure))
  (import "oncue:handler/budget@0.1.0" (instance $budget
    (export "fuel-left" (func (result u64)))
    (export "time-left" (func (result u64)))))
  (import "wasi:logging/logging@0.1.0-draft" (instance $logging
    (type $levels (enum "trace" "debug" "info" "warn" "error" "critical"))
    (export "level" (type $level (eq $levels)))
    (export "log" (func (param "level" $level) (param "context" string)
      (param "message" string)))))

  (core module $memory-module (memory (export "memory") 16))
  (core instance $memory (instantiate $memory-module))
  (core func $log (canon lower (func $logging "log") (memory (core memory $memory "memory"))))
  (core func $fuel (canon lower (func $budget "fuel-left")))
  (core func $time (canon lower (func $budget "time-left")))
  (core func $drop (canon resource.drop $message))
  (core module $code
    (import "memory" "memory" (memory 16))
    (import "host" "log" (func $log (param i32 i32 i32 i32 i32)))
    (import "host" "fuel" (func $fuel (result i64)))
    (import "host" "time" (func $time (result i64)))
    (import "host" "drop" (func $drop (param i32)))
    (func (export "handle") (param i32) (result i32)
      (call $drop (local.get 0))
      i32.const 1024))
  (core instance $running (instantiate $code
    (with "memory" (instance $memory))
    (with "host" (instance (export "log" (func $log)) (export "fuel" (func $fuel))
      (export "time" (func $time)) (export "drop" (func $drop))))))
  (type $handle (func (param "message" (borrow $message)) (result (result (error $failure)))))
  (func $handle (type $handle)
    (canon lift (core func $running "handle") (memory (core memory $memory "memory"))))
  (component $interface
    (import "type-message" (type $message (sub resource)))
    (type $retry-shape (record (field "reason" string) (field "after" (option u64))))
    (import "type-retry" (type $retry (eq $retry-shape)))
    (type $failure-shape
      (variant (case "retry" $retry) (case "reject" string) (case "defer" u64)))
    (import "type-failure" (type $failure (eq $failure-shape)))
    (import "func-handle" (func $handle
      (param "message" (borrow $message)) (result (result (error $failure)))))
    (export $message-out "message" (type $message))
    (export $failure-out "failure" (type $failure))
    (export "handle" (func $handle)
      (func (param "message" (borrow $message-out)) (result (result (error $failure-out))))))
  (instance $on-message (instantiate $interface
    (with "type-message" (type $message))
    (with "type-retry" (type $retry))
    (with "type-failure" (type $failure))
    (with "func-handle" (func $handle))))
  (export "oncue:handler/on-message@0.1.0" (instance $on-message)))
