// The text encodings that React Native's Hermes has, and that the older command-line version lacks.

const DIGITS =
  "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/** Converts between numbers of `from` bits and numbers of `to` bits. An incomplete last number is padded with zeros. */
function regroup(numbers: number[], from: number, to: number): number[] {
  const bits = numbers.map((number) => number.toString(2).padStart(from, "0"));
  const groups = bits.join("").match(new RegExp(`.{1,${to}}`, "g")) ?? [];
  return groups.map((group) => Number.parseInt(group.padEnd(to, "0"), 2));
}

function toBytes(binary: string): Uint8Array {
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at += 1)
    bytes[at] = binary.charCodeAt(at);
  return bytes;
}

function toBinary(bytes: Uint8Array): string {
  const parts = [];
  for (let at = 0; at < bytes.length; at += 4096)
    parts.push(
      Reflect.apply(String.fromCharCode, null, bytes.subarray(at, at + 4096)),
    );
  return parts.join("");
}

Object.assign(globalThis, {
  btoa: (binary: string) =>
    regroup([...toBytes(binary)], 8, 6)
      .map((digit) => DIGITS[digit])
      .join("")
      .padEnd(Math.ceil(binary.length / 3) * 4, "="),
  atob: (text: string) => {
    const digits = [...text.replace(/=/g, "")].map((digit) =>
      DIGITS.indexOf(digit),
    );
    return String.fromCharCode(
      ...regroup(digits, 6, 8).slice(0, (digits.length * 6) >> 3),
    );
  },
  TextEncoder: class {
    encode(text: string): Uint8Array {
      return toBytes(unescape(encodeURIComponent(text)));
    }
    encodeInto(text: string, target: Uint8Array) {
      const bytes = this.encode(text);
      target.set(bytes);
      return { read: text.length, written: bytes.length };
    }
  },
  TextDecoder: class {
    decode(bytes = new Uint8Array()): string {
      return decodeURIComponent(escape(toBinary(bytes)));
    }
  },
});
