//! PostgreSQL's string hash, with which applications turn a name into the key of an advisory lock.
//!
//! It is a variant of Bob Jenkins's lookup3. The results equal PostgreSQL's on a little-endian machine, so programs that
//! compute a key themselves agree with those that call the function.

use super::Definition;

pub(super) const FUNCTIONS: &[Definition] = &[
    ("hashtext(text) int4", |call| {
        Ok(i64::from(hash(call[0].text(), 0) as i32).into())
    }),
    ("hashtextextended(text, int8) int8", |call| {
        Ok((hash(call[0].text(), call[1].int() as u64) as i64).into())
    }),
];

fn hash(text: &str, seed: u64) -> u64 {
    const INITIAL: u32 = 0x9e37_79b9 + 3_923_095;
    let mut state = [INITIAL.wrapping_add(text.len() as u32); 3];
    if seed != 0 {
        add(&mut state, [(seed >> 32) as u32, seed as u32, 0]);
        mix(&mut state);
    }
    let (blocks, rest) = text.as_bytes().as_chunks::<12>();
    for block in blocks {
        add(&mut state, words(block));
        mix(&mut state);
    }
    let [first, second, third] = words(rest);
    add(&mut state, [first, second, third << 8]);
    for (step, bits) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let (own, previous) = ((step + 2) % 3, state[(step + 1) % 3]);
        state[own] = (state[own] ^ previous).wrapping_sub(previous.rotate_left(bits));
    }
    u64::from(state[1]) << 32 | u64::from(state[2])
}

/// Reads at most 12 bytes as little-endian words.
fn words(bytes: &[u8]) -> [u32; 3] {
    let mut words = [0; 3];
    for (at, byte) in bytes.iter().enumerate() {
        words[at / 4] |= u32::from(*byte) << (at % 4 * 8);
    }
    words
}

fn add(state: &mut [u32; 3], words: [u32; 3]) {
    for (own, word) in state.iter_mut().zip(words) {
        *own = own.wrapping_add(word);
    }
}

fn mix(state: &mut [u32; 3]) {
    for (step, bits) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
        let [own, next, previous] = [step % 3, (step + 1) % 3, (step + 2) % 3];
        state[own] = state[own].wrapping_sub(state[previous]) ^ state[previous].rotate_left(bits);
        state[previous] = state[previous].wrapping_add(state[next]);
    }
}
