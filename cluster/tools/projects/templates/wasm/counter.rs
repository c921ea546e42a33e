//! A number that everybody may raise. document.json declares it, and what each handler is given; moot.rs explains the functions.
mod moot;
use moot::{Answer, Call};

fn document(call: &mut Call) -> Answer {
    if call.is("message", "add") {
        let amount = call.get("args.amount").integer();
        if !(1..=100).contains(&amount) {
            return Err("TooMuch");
        }
        let total = call.get("state.total").integer() + amount;
        call.replace("/total", total);
        return Ok(total.to_string());
    }
    Ok("null".into())
}
