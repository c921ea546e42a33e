/* A number that everybody may raise. document.json declares it, and what each handler is given; moot.js explains the functions. */
import { document } from "./moot.js";

export const handle = document((call) => {
  if (call.is("message", "add")) {
    const { amount } = call.args;
    if (amount < 1 || amount > 100) return call.refuse("TooMuch");
    const total = call.state.total + amount;
    call.replace("/total", total);
    return total;
  }
});
