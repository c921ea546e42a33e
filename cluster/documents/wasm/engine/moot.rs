//! Moot documents in Rust: keep this file beside yours. docs/authoring/wasm.md explains the rest.
//!
//! Each call has a fresh memory, and globals begin anew. Write the function `document`:
//!
//!     mod moot;
//!     use moot::{quoted, step, Answer, Call};
//!
//!     fn document(call: &mut Call) -> Answer {
//!         if call.is("message", "bid") {                         // which handler is meant
//!             if call.get("state.closed").truth() {
//!                 return Err("Closed");                          // a refusal of document.json
//!             }
//!             let cents = call.get("args.cents").integer();      // a part of the request; also text, float, entries
//!             call.add(&format!("/bids/{}", step(&call.who())), cents);
//!             call.effect(r#"{"do": "after", "ms": 60000, "call": "close"}"#);
//!             return Ok(cents.to_string());                      // the result, as JSON
//!         }
//!         Ok("null".into())
//!     }
//!
//! Values that are written are JSON. Numbers and booleans are themselves, and quoted() makes a string of a text.
//! step() makes a name a part of a path.
#![allow(dead_code)]

use core::arch::wasm32::{memory_grow, memory_size};
use std::alloc::{GlobalAlloc, Layout};
use std::fmt::Display;

/// The result as JSON, or the name of a refusal.
pub type Answer = Result<String, &'static str>;

/// One value, as it stands in the request. Its text is empty where there is none.
#[derive(Clone, Copy)]
pub struct Json(pub &'static str);

impl Json {
    /// Whether it is there, and not null.
    pub fn there(self) -> bool {
        !self.0.is_empty() && self.0 != "null"
    }

    pub fn truth(self) -> bool {
        self.0 == "true"
    }

    /// A number, also one that is sent as a string because it is large.
    pub fn integer(self) -> i64 {
        self.0.trim_matches('"').parse().unwrap_or(0)
    }

    pub fn float(self) -> f64 {
        self.0.parse().unwrap_or(0.0)
    }

    /// The text of a string, without its escapes. Anything else is itself.
    pub fn text(self) -> String {
        if !self.0.starts_with('"') {
            return self.0.into();
        }
        let mut letters = self.0[1..self.0.len() - 1].chars();
        let mut found = String::with_capacity(self.0.len());
        while let Some(letter) = letters.next() {
            found.push(if letter == '\\' { unescaped(&mut letters) } else { letter });
        }
        found
    }

    /// A member of an object.
    pub fn get(self, name: &str) -> Json {
        self.entries().find(|(known, _)| known == name).map_or(Json(""), |(_, value)| value)
    }

    /// All members of an object by name, or the items of an array, whose names are empty.
    pub fn entries(self) -> impl Iterator<Item = (String, Json)> {
        let named = self.0.starts_with('{');
        let mut rest = if named || self.0.starts_with('[') { &self.0[1..self.0.len() - 1] } else { "" };
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let name = if named { cut(&mut rest).text() } else { String::new() };
            Some((name, cut(&mut rest)))
        })
    }
}

/// What follows a backslash. The host writes \u for control characters only.
fn unescaped(letters: &mut std::str::Chars) -> char {
    match letters.next() {
        Some('b') => '\u{8}',
        Some('f') => '\u{c}',
        Some('n') => '\n',
        Some('r') => '\r',
        Some('t') => '\t',
        Some('u') => {
            let code = letters.take(4).fold(0, |code, digit| code * 16 + digit.to_digit(16).unwrap_or(0));
            char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER)
        }
        other => other.unwrap_or('\\'),
    }
}

/// Take the first value, and the comma or colon behind it. The host sends compact JSON that is valid, so nothing is checked.
fn cut(rest: &mut &'static str) -> Json {
    let (mut depth, mut quoted, mut escaped) = (0, false, false);
    let ends = |byte| {
        if quoted {
            quoted = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
            return false;
        }
        match byte {
            b'"' => quoted = true,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ => return depth == 0 && (byte == b',' || byte == b':'),
        }
        false
    };
    let end = rest.bytes().position(ends).unwrap_or(rest.len());
    let value = Json(&rest[..end]);
    *rest = rest.get(end + 1..).unwrap_or("");
    value
}

/// A text as JSON.
pub fn quoted(text: &str) -> String {
    let mut found = String::with_capacity(text.len() + 2);
    found.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => found.extend(['\\', letter]),
            '\0'..='\x1f' => found += &format!("\\u{:04x}", letter as u32),
            _ => found.push(letter),
        }
    }
    found.push('"');
    found
}

/// A name as a part of a path.
pub fn step(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// One call of the document: what it is given, and what it does.
pub struct Call {
    request: Json,
    patch: Vec<String>,
    effects: Vec<String>,
    log: Vec<String>,
    random: [u64; 4],
}

impl Call {
    /// Whether this handler of document.json is called. Those without a name, such as construct, have an empty one.
    pub fn is(&self, what: &str, name: &str) -> bool {
        self.get("do").text() == what && self.get("name").text() == name
    }

    /// A part of the request, such as args.cents.
    pub fn get(&self, names: &str) -> Json {
        names.split('.').fold(self.request, |found, name| found.get(name))
    }

    /// Who sent the message, or looks at the view.
    pub fn who(&self) -> String {
        self.get("who").text()
    }

    pub fn add(&mut self, path: &str, value: impl Display) {
        self.patch.push(format!(r#"{{"op":"add","path":{},"value":{value}}}"#, quoted(path)));
    }

    pub fn replace(&mut self, path: &str, value: impl Display) {
        self.patch.push(format!(r#"{{"op":"replace","path":{},"value":{value}}}"#, quoted(path)));
    }

    pub fn remove(&mut self, path: &str) {
        self.patch.push(format!(r#"{{"op":"remove","path":{}}}"#, quoted(path)));
    }

    pub fn effect(&mut self, value: impl Display) {
        self.effects.push(value.to_string());
    }

    /// Write a line to the document's log.
    pub fn note(&mut self, line: &str) {
        self.log.push(quoted(line));
    }

    /// A random number from 0 to stop - 1, each equally likely.
    pub fn below(&mut self, stop: u64) -> u64 {
        let excess = stop.wrapping_neg() % stop;
        loop {
            let drawn = self.draw();
            if drawn >= excess {
                return drawn % stop;
            }
        }
    }

    /// xoshiro256** (Blackman and Vigna), begun with the 32 bytes of the request. All guest libraries draw alike.
    fn draw(&mut self) -> u64 {
        if self.random == [0; 4] {
            let digits = self.get("random").text();
            for i in 0..32 {
                let byte = u64::from_str_radix(&digits[2 * i..2 * i + 2], 16).unwrap_or(0);
                self.random[i / 8] |= byte << (8 * (i % 8));
            }
        }
        let s = &mut self.random;
        let drawn = s[1].wrapping_mul(5).rotate_left(7).wrapping_mul(9);
        let shifted = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= shifted;
        s[3] = s[3].rotate_left(45);
        drawn
    }
}

/// Memory for values. Each call begins with a fresh one, so they are put one behind the other, and only the newest can be freed, or
/// grow where it is. Rust's own allocator would ask the host for more memory in each call, which is slow.
struct Behind;

#[global_allocator]
static ALLOCATOR: Behind = Behind;

/// The address behind the newest value.
static mut END: usize = 0;

extern "C" {
    static __heap_base: u8;
}

unsafe impl GlobalAlloc for Behind {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let free = if END == 0 { &__heap_base as *const u8 as usize } else { END };
        let at = (free + layout.align() - 1) & !(layout.align() - 1);
        let end = at + layout.size();
        let there = memory_size(0) << 16;
        if end > there && memory_grow(0, (end - there + 65535) >> 16) == usize::MAX {
            return std::ptr::null_mut();
        }
        END = end;
        at as *mut u8
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        if at as usize + layout.size() == END {
            END = at as usize;
        }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let end = END;
        self.dealloc(at, layout);
        let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
        if moved.is_null() {
            END = end;
        } else if moved != at {
            std::ptr::copy_nonoverlapping(at, moved, layout.size().min(size));
        }
        moved
    }
}

/// The host asks for room for the request.
#[no_mangle]
pub extern "C" fn cabi_realloc(_old: usize, _old_size: usize, _align: usize, size: usize) -> *mut u8 {
    Vec::with_capacity(size).leak().as_mut_ptr()
}

/// Returns the address of two numbers: where the answer is, and its length.
#[no_mangle]
pub extern "C" fn handle(at: *const u8, length: usize) -> *const [usize; 2] {
    // The host has written the request there, in UTF-8. It stays until the instance ends, which is after this call.
    let request = unsafe { std::str::from_utf8_unchecked(std::slice::from_raw_parts(at, length)) };
    let mut call = Call { request: Json(request), patch: vec![], effects: vec![], log: vec![], random: [0; 4] };
    let answer = match crate::document(&mut call) {
        Ok(value) => {
            let (patch, effects, log) = (call.patch.join(","), call.effects.join(","), call.log.join(","));
            format!(r#"{{"ok":{value},"patch":[{patch}],"effects":[{effects}],"log":[{log}]}}"#)
        }
        Err(name) => format!(r#"{{"refused":{{"name":{}}}}}"#, quoted(name)),
    };
    let kept = Box::leak(answer.into_boxed_str());
    Box::leak(Box::new([kept.as_ptr() as usize, kept.len()]))
}
