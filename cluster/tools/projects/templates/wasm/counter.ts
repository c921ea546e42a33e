/* A number that everybody may raise. document.json declares it, and what each handler is given; moot.ts explains the functions. */
import { Call, json } from "./moot";
export { cabi_realloc } from "./moot";

export function handle(at: usize, length: i32): usize {
  const call = new Call(at, length);
  if (call.is("message", "add")) {
    const amount = call.get("args.amount").integer;
    if (amount < 1 || amount > 100) return call.refuse("TooMuch");
    const total = json(call.get("state.total").integer + amount);
    call.replace("/total", total);
    return call.answer(total);
  }
  return call.answer();
}
