// The part of the Protocol Buffers wire format that grpc.js needs: unsigned integers and length-delimited fields.

const VARINT = 0;
const BYTES = 2;
const FIXED_SIZES = { 1: 8, 5: 4 };

function varint(number) {
  const bytes = [];
  for (; number >= 128; number = Math.floor(number / 128)) bytes.push((number % 128) + 128);
  return Buffer.from([...bytes, number]);
}

/** Encodes a message, given as an object from field numbers to integers, strings, or arrays of strings. */
export function encode(fields) {
  const field = (number, value) =>
    typeof value === "number"
      ? [varint(8 * number + VARINT), varint(value)]
      : [varint(8 * number + BYTES), varint(Buffer.byteLength(value)), Buffer.from(value)];
  return Buffer.concat(Object.entries(fields).flatMap(([number, values]) => [values].flat().flatMap((value) => field(number, value))));
}

/** A decoded message, whose methods take a field number. The constructor throws a RangeError if the bytes are malformed. */
export class Message {
  #fields = new Map();

  constructor(bytes) {
    let at = 0;
    const integer = () => {
      for (let sum = 0, weight = 1; ; weight *= 128) {
        const byte = bytes.readUInt8(at++);
        sum += (byte % 128) * weight;
        if (byte < 128) return sum;
      }
    };
    const take = (size) => {
      if (!(at + size <= bytes.length)) throw new RangeError("malformed Protocol Buffers message");
      return bytes.subarray(at, (at += size));
    };
    while (at < bytes.length) {
      const tag = integer(), type = tag & 7, number = tag >>> 3;
      if (!this.#fields.has(number)) this.#fields.set(number, []);
      this.#fields.get(number).push(type === VARINT ? integer() : take(type === BYTES ? integer() : FIXED_SIZES[type]));
    }
  }

  integer(number) {
    return this.#fields.get(number)?.at(-1) ?? 0;
  }

  text(number) {
    return this.#fields.get(number)?.at(-1).toString() ?? "";
  }

  messages(number) {
    return (this.#fields.get(number) ?? []).map((bytes) => new Message(bytes));
  }
}
