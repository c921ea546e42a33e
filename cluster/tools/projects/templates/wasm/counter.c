/* A number that everybody may raise. document.json declares it, and what each handler is given; moot.h explains the functions. */
#include "moot.h"

void document(void) {
    if (called("message", "add")) {
        long long amount = integer(get("args.amount"));
        if (amount < 1 || amount > 100) { refuse("TooMuch"); return; }
        Json total = number(integer(get("state.total")) + amount);
        replace(path("/total"), total);
        answer(total);
    }
}
