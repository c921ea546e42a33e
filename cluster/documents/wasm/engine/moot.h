/* Moot documents in C: copy this file beside yours. docs/authoring/wasm.md has an example.

   Write `void document(void)`. It runs once for each call, in a fresh memory: nothing is freed, and globals begin anew.

       called("message", "bid")            which handler is meant
       get("args.cents")                   a part of the request, as JSON; has(...) tells whether it is there
       integer(j) truth(j) text(j)         what JSON means in C; number(n) and boolean(b) lead back
       answer(number(5))                   the result
       refuse("Closed")                    a refusal of the manifest; return after it
       add(path("/bids/%t", who), value)   changes of the state, also replace and delete
       effect(json("{'do': 'after', 'ms': 60000, 'call': 'close'}"))
       note("a bid")                       a line for the document's log
       below(6)                            a random number from 0 to 5

   json() and path() take %t for a Text, %s for a C string and %j for JSON. In json() write ' for ".
*/
#ifndef MOOT_H
#define MOOT_H

typedef unsigned char moot_byte;
typedef struct { const char *at; int length; } Text;
typedef struct { const char *at; int length; } Json; /* one value, as it stands in the request or goes into the answer */
typedef struct { _Bool there; Text name; Json value; const char *rest, *end; } Entry; /* of an object or an array */

void document(void);

/* Memory: it only grows. */

extern moot_byte __heap_base;
static char *moot_free;

static char *moot_room(int size) {
    if (!moot_free) moot_free = (char *)&__heap_base;
    char *found = moot_free;
    moot_free += (size + 7) & ~7;
    long lacking = (long)moot_free - (long)__builtin_wasm_memory_size(0) * 65536;
    if (lacking > 0 && __builtin_wasm_memory_grow(0, (lacking + 65535) / 65536) == (__SIZE_TYPE__)-1) __builtin_trap();
    return found;
}

__attribute__((export_name("cabi_realloc"))) void *cabi_realloc(void *old, int old_size, int align, int size) {
    (void)old, (void)old_size, (void)align;
    return moot_room(size);
}

typedef struct { char *at; int length, room; } moot_buffer;

static void moot_put(moot_buffer *to, const char *from, int length) {
    if (to->length + length > to->room) {
        int room = 2 * (to->length + length) + 64;
        char *moved = moot_room(room);
        for (int i = 0; i < to->length; i++) moved[i] = to->at[i];
        to->at = moved, to->room = room;
    }
    for (int i = 0; i < length; i++) to->at[to->length++] = from[i];
}

/* Texts */

static int moot_length(const char *text) {
    int length = 0;
    while (text[length]) length++;
    return length;
}

static Text word(const char *text) { return (Text){text, moot_length(text)}; }

static _Bool same(Text one, Text other) {
    if (one.length != other.length) return 0;
    for (int i = 0; i < one.length; i++) if (one.at[i] != other.at[i]) return 0;
    return 1;
}

/* Reading. The host sends compact JSON that is valid, so nothing is checked. */

static const char *moot_after_string(const char *at) {
    for (at++; *at != '"'; at++) if (*at == '\\') at++;
    return at + 1;
}

static const char *moot_after(const char *at) {
    if (*at == '"') return moot_after_string(at);
    if (*at != '{' && *at != '[') {
        while (*at && *at != ',' && *at != '}' && *at != ']') at++;
        return at;
    }
    int depth = 0;
    do {
        if (*at == '"') { at = moot_after_string(at); continue; }
        depth += (*at == '{' || *at == '[') - (*at == '}' || *at == ']');
        at++;
    } while (depth);
    return at;
}

static int moot_hex(const char *at, int digits) {
    int found = 0;
    for (int i = 0; i < digits; i++) found = found * 16 + (at[i] <= '9' ? at[i] - '0' : (at[i] | 32) - 'a' + 10);
    return found;
}

/* The text of a JSON string, without its escapes. Anything else is itself. */
static Text text(Json value) {
    if (!value.length || *value.at != '"') return (Text){value.at, value.length};
    const char *at = value.at + 1, *end = value.at + value.length - 1;
    while (at < end && *at != '\\') at++;
    if (at == end) return (Text){value.at + 1, value.length - 2}; /* most have no escapes */
    moot_buffer out = {0};
    for (at = value.at + 1; at < end; at++) {
        if (*at != '\\') { moot_put(&out, at, 1); continue; }
        at++;
        if (*at == 'u') { /* the host escapes control characters only */
            char byte = (char)moot_hex(at + 1, 4);
            moot_put(&out, &byte, 1);
            at += 4;
        } else {
            const char *letters = "bfnrt", *bytes = "\b\f\n\r\t";
            int i = 0;
            while (letters[i] && letters[i] != *at) i++;
            moot_put(&out, letters[i] ? bytes + i : at, 1);
        }
    }
    return (Text){out.at, out.length};
}

/* A number, also one that is sent as a string because it is large. What follows a decimal point is cut. */
static long long integer(Json value) {
    const char *at = value.at, *end = value.at + value.length;
    if (at < end && *at == '"') at++;
    _Bool negative = at < end && *at == '-';
    long long found = 0;
    for (at += negative; at < end && *at >= '0' && *at <= '9'; at++) found = found * 10 + *at - '0';
    return negative ? -found : found;
}

static _Bool truth(Json value) { return value.length == 4 && *value.at == 't'; }

static Entry moot_entry(const char *at, const char *end) {
    Entry found = {0};
    if (at >= end) return found;
    const char *after = moot_after(at);
    if (*after == ':') {
        found.name = text((Json){at, (int)(after - at)});
        at = after + 1, after = moot_after(at);
    }
    found.there = 1, found.value = (Json){at, (int)(after - at)}, found.rest = after + 1, found.end = end;
    return found;
}

/* for (Entry row = first(get("state.bids")); row.there; row = next(row)) ... */
static Entry first(Json of) {
    _Bool has_entries = of.length > 2 && (*of.at == '{' || *of.at == '[');
    return has_entries ? moot_entry(of.at + 1, of.at + of.length - 1) : (Entry){0};
}

static Entry next(Entry entry) { return moot_entry(entry.rest, entry.end); }

static Json member(Json of, Text name) {
    for (Entry one = first(of); one.there; one = next(one)) if (same(one.name, name)) return one.value;
    return (Json){0};
}

static Json moot_request;

static Json get(const char *names) {
    Json found = moot_request;
    while (*names) {
        int length = 0;
        while (names[length] && names[length] != '.') length++;
        found = member(found, (Text){names, length});
        names += length + (names[length] == '.');
    }
    return found;
}

static _Bool has(Json value) { return value.length && *value.at != 'n'; }

static _Bool called(const char *what, const char *name) {
    return same(text(get("do")), word(what)) && same(text(get("name")), word(name));
}

/* Writing */

static Json number(long long value) {
    char *end = moot_room(24) + 20, *at = end;
    unsigned long long left = value < 0 ? -(unsigned long long)value : (unsigned long long)value;
    do *--at = (char)('0' + left % 10); while (left /= 10);
    if (value < 0) *--at = '-';
    return (Json){at, (int)(end - at)};
}

static Json boolean(_Bool value) { return value ? (Json){"true", 4} : (Json){"false", 5}; }

static void moot_put_text(moot_buffer *to, Text from) {
    moot_put(to, "\"", 1);
    for (int i = 0; i < from.length; i++) {
        moot_byte byte = (moot_byte)from.at[i];
        if (byte < 32) {
            char escaped[6] = {'\\', 'u', '0', '0', (char)('0' + byte / 16), "0123456789abcdef"[byte % 16]};
            moot_put(to, escaped, 6);
            continue;
        }
        if (byte == '"' || byte == '\\') moot_put(to, "\\", 1);
        moot_put(to, &from.at[i], 1);
    }
    moot_put(to, "\"", 1);
}

static void moot_put_step(moot_buffer *to, Text from) {
    for (int i = 0; i < from.length; i++) {
        if (from.at[i] == '~') moot_put(to, "~0", 2);
        else if (from.at[i] == '/') moot_put(to, "~1", 2);
        else moot_put(to, &from.at[i], 1);
    }
}

static void moot_format(moot_buffer *to, _Bool is_path, const char *format, __builtin_va_list given) {
    for (; *format; format++) {
        if (*format != '%') {
            moot_put(to, *format == '\'' && !is_path ? "\"" : format, 1);
            continue;
        }
        format++;
        if (*format == 'j') {
            Json value = __builtin_va_arg(given, Json);
            moot_put(to, value.at, value.length);
        } else {
            Text value = *format == 's' ? word(__builtin_va_arg(given, const char *)) : __builtin_va_arg(given, Text);
            if (is_path) moot_put_step(to, value);
            else moot_put_text(to, value);
        }
    }
}

#define MOOT_FORMATTED(kind, is_path)              \
    moot_buffer out = {0};                         \
    __builtin_va_list given;                       \
    __builtin_va_start(given, format);             \
    moot_format(&out, is_path, format, given);     \
    __builtin_va_end(given);                       \
    return (kind){out.at, out.length};

static Json json(const char *format, ...) { MOOT_FORMATTED(Json, 0) }
static Text path(const char *format, ...) { MOOT_FORMATTED(Text, 1) }

static moot_buffer moot_patch, moot_effects, moot_log;
static Json moot_result, moot_refusal;

static void moot_append(moot_buffer *to, Json item) {
    if (to->length) moot_put(to, ",", 1);
    moot_put(to, item.at, item.length);
}

static void answer(Json value) { moot_result = value; }
static void refuse(const char *name) { moot_refusal = json("{'name':%s}", name); }
static void add(Text at, Json value) { moot_append(&moot_patch, json("{'op':'add','path':%t,'value':%j}", at, value)); }
static void replace(Text at, Json value) { moot_append(&moot_patch, json("{'op':'replace','path':%t,'value':%j}", at, value)); }
static void delete(Text at) { moot_append(&moot_patch, json("{'op':'remove','path':%t}", at)); }
static void effect(Json value) { moot_append(&moot_effects, value); }
static void note(const char *line) { moot_append(&moot_log, json("%s", line)); }

/* Random numbers: xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the request. All guest libraries draw alike. */

static unsigned long long moot_state[4];

static unsigned long long moot_turned(unsigned long long value, int by) { return value << by | value >> (64 - by); }

static unsigned long long moot_draw(void) {
    unsigned long long *s = moot_state;
    if (!(s[0] | s[1] | s[2] | s[3])) {
        const char *digits = text(get("random")).at;
        for (int i = 0; i < 32; i++) s[i / 8] |= (unsigned long long)moot_hex(digits + 2 * i, 2) << 8 * (i % 8);
    }
    unsigned long long drawn = moot_turned(s[1] * 5, 7) * 9, shifted = s[1] << 17;
    s[2] ^= s[0], s[3] ^= s[1], s[1] ^= s[2], s[0] ^= s[3], s[2] ^= shifted, s[3] = moot_turned(s[3], 45);
    return drawn;
}

/* From 0 to stop - 1, each equally likely. */
static long long below(long long stop) {
    unsigned long long of = (unsigned long long)stop, excess = -of % of, drawn;
    do drawn = moot_draw(); while (drawn < excess);
    return (long long)(drawn % of);
}

__attribute__((export_name("handle"))) int *moot_handle(const char *request, int length) {
    static int told[2];
    moot_request = (Json){request, length};
    moot_result = (Json){"null", 4};
    document();
    Json said = moot_refusal.length
        ? json("{'refused':%j}", moot_refusal)
        : json("{'ok':%j,'patch':[%j],'effects':[%j],'log':[%j]}", moot_result, (Json){moot_patch.at, moot_patch.length},
               (Json){moot_effects.at, moot_effects.length}, (Json){moot_log.at, moot_log.length});
    told[0] = (int)said.at, told[1] = said.length;
    return told;
}

#endif
