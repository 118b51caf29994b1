//! Generates realistic message text: short and long, with emoji, right-to-left scripts, JSON and code.

/// A deterministic random number generator (xorshift64*, Vigna 2014). A seed produces the same text on every platform.
pub struct SeededRng(u64);

impl SeededRng {
    pub fn seeded(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    /// Returns a number in `0..end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Returns true once in `times` calls, on average.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::try_from(self.below(from.len() as u64)).unwrap()]
    }
}

const WORDS: &[&str] = &[
    "ok",
    "thanks",
    "see",
    "you",
    "tomorrow",
    "the",
    "meeting",
    "moved",
    "to",
    "noon",
    "naïve",
    "Straße",
    "it's",
    "don't",
    "\"quoted\"",
    "100%",
    "_under_",
    "C:\\path",
    "https://example.com/?q=a&b=c#d",
    "привет",
    "你好",
    "世界",
];
const EMOJI: &[&str] = &["👍", "😂", "❤️", "👩‍👩‍👧‍👦", "🇪🇺", "🏳️‍🌈", "🤷🏽‍♀️", "🎉"];
const RIGHT_TO_LEFT: &[&str] = &[
    "שלום",
    "مرحبا",
    "كيف",
    "الحال",
    "תודה",
    "\u{202b}mixed\u{202c}",
    "٤٢",
];
const CODE: &[&str] = &[
    "fn main() {\n\tprintln!(\"{}\", 1 << 3);\n}\n",
    "SELECT * FROM t WHERE a = 'it''s'; -- $1\n",
    "```js\nconst x = `${y}`;\n```\n",
    "if (a && b || !c) { return \"\\u0000\"; }\n",
];

/// Generates a message of 1 to 4,000 characters. Most are short, as in a real chat.
pub fn message(rng: &mut SeededRng) -> String {
    let limit = match rng.below(100) {
        0 => 4_000,
        1..=9 => 600,
        _ => 80,
    };
    let wanted = usize::try_from(1 + rng.below(limit)).unwrap();
    let style = rng.below(10);
    if style == 0 {
        return json(rng, wanted);
    }
    let mut text = String::new();
    while text.chars().count() < wanted {
        text.push_str(match style {
            1 | 2 => rng.pick(EMOJI),
            3 | 4 => rng.pick(RIGHT_TO_LEFT),
            5 => rng.pick(CODE),
            _ => rng.pick(WORDS),
        });
        text.push(' ');
    }
    text.chars().take(wanted).collect()
}

fn json(rng: &mut SeededRng, wanted: usize) -> String {
    let mut items = Vec::new();
    let mut length = 0;
    while length < wanted {
        let item = serde_json::json!({
            "id": rng.next(), "text": rng.pick(WORDS), "nested": {"emoji": rng.pick(EMOJI), "n": null}
        })
        .to_string();
        length += item.chars().count();
        items.push(item);
    }
    format!("[{}]", items.join(","))
        .chars()
        .take(4_000)
        .collect()
}
