;; Answers a digit for each thing that an earlier call may have left in its instance: a byte of the module, a byte that began as
;; zero, a global, the size of the memory, an entry of the table. In a fresh instance they are 11121.
(module
  (memory (export "memory") 2)
  (global $calls (mut i32) (i32.const 0))
  (table 1 funcref)
  (elem (i32.const 0) $one)
  (elem declare func $two)
  (data (i32.const 8) "\00\04\00\00\46\00\00\00")
  (data (i32.const 1024) "{\"ok\":null,\"patch\":[{\"op\":\"replace\",\"path\":\"/found\",\"value\":\"-----\"}]}")
  (data (i32.const 4096) "\00")

  (func $one (result i32) (i32.const 1))
  (func $two (result i32) (i32.const 2))

  ;; Work that each call is charged for.
  (func $begin (local $done i32)
    (loop $on (br_if $on (i32.lt_u (local.tee $done (i32.add (local.get $done) (i32.const 1))) (i32.const 300)))))
  (start $begin)

  ;; Write a digit into the answer.
  (func $tell (param $place i32) (param $number i32)
    (i32.store8 (i32.add (i32.const 1085) (local.get $place))
      (i32.add (i32.const 48) (i32.and (local.get $number) (i32.const 7)))))

  (func $count (param $at i32) (result i32)
    (i32.store8 (local.get $at) (i32.add (i32.load8_u (local.get $at)) (i32.const 1)))
    (i32.load8_u (local.get $at)))

  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 8192))

  ;; `{"do":"message","name":"look"`: the letter at 24 says what to do.
  (func (export "handle") (param $request i32) (param i32) (result i32)
    (local $letter i32)
    (local.set $letter (i32.load8_u offset=24 (local.get $request)))
    (call $tell (i32.const 0) (call $count (i32.const 4096)))
    (call $tell (i32.const 1) (call $count (i32.const 70000)))
    (global.set $calls (i32.add (global.get $calls) (i32.const 1)))
    (call $tell (i32.const 2) (global.get $calls))
    (if (i32.eq (local.get $letter) (i32.const 102)) (then (unreachable)))  ;; fail
    (if (i32.eq (local.get $letter) (i32.const 103)) (then (drop (memory.grow (i32.const 1)))))  ;; grow
    (call $tell (i32.const 3) (memory.size))
    (call $tell (i32.const 4) (call_indirect (result i32) (i32.const 0)))
    (nop)
    (i32.const 8)))
